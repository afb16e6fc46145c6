//! Names every compatibility item, so that removing one fails the build of the tests. `cargo-semver-checks`
//! skips hidden items.

#![allow(deprecated, unused_imports, reason = "the items are named but not used")]

#[test]
fn top_level_paths_exist() {
    use crate::{
        crash_point::CrashPoint, descriptors::raise_limit, environment::Environment, exit::Exit,
        hosts_file::resolver, http::serve, read_index::ReadIndexer, shutdown::Parts, telemetry::LogFormat,
    };
}

#[test]
fn cluster_paths_exist() {
    {
        use crate::founding::{Answer, Offer, Own, Step, decide, judge_offer};
    }
    {
        use crate::identity::{DataFolder, FolderLock, Identity, MemberId};
    }
    {
        use crate::joining::{Answer, Asking, JoinState, Next};
    }
    {
        use crate::member_health::{MemberHealth, MemberReport};
    }
    {
        use crate::membership::{Introducer, Membership, TransferWish, View, Why};
    }
    {
        use crate::peers::{Heeding, Hints, Peers};
    }
    {
        use crate::standing::{Cause, Stage, Standing};
    }
}

#[test]
fn request_paths_exist() {
    use crate::request::forward::{Forwarded, Forwarder, decode_status, encode_status};
    use crate::request::load::{ClientCalls, Load};
    use crate::request::write::{Answer, Write, Writer};
    use crate::request::{Caller, admit, page, parse_timeout, pending, read, time_allowed};
}

#[test]
fn server_paths_exist() {
    use crate::server::admin::{AdminService, Word};
    use crate::server::core::{Core, CoreParts};
    use crate::server::front::Front;
    use crate::server::header::{Head, Headers};
    use crate::server::keep_alive::{Heads, KeepAlive};
    use crate::server::seats::{Seat, Seats};
    use crate::server::watch::{WatchStream, Watches};
    use crate::server::{convert, drain, limits, listen, observe, peer, routes};
}

#[test]
fn cluster_methods_exist() {
    use crate::identity::DataFolder;
    use crate::peers::Peers;
    use crate::standing::{Cause, Standing};

    let _ = Standing::prepare;
    let _ = Standing::join;
    let _ = Standing::has_joined;
    let _ = Standing::adopt;
    let _ = Standing::remove;
    let _ = Standing::start_anew;
    let _ = Standing::hand_on;
    let _ = Standing::stage;
    let _ = Standing::watch_stage;
    let _ = Standing::wait_for;
    let _ = Standing::call;
    let _ = Standing::quarantine;
    let _ = Standing::explain;
    let _ = Standing::run;
    let _ = Standing::bind;
    let _ = Standing::is_bound;
    let _ = Standing::found_empty;
    let _ = Standing::was_empty;
    let _ = Standing::renew;
    let _ = Standing::renewed;
    let _ = Standing::stop;
    let _ = Standing::is_stopping;
    let _ = Standing::close;
    let _ = Standing::set_caught_up;
    let _ = Standing::note_leaving;
    let _ = Standing::note_heard;
    let _ = Standing::leaving;
    let _ = Cause::is_place_gone;
    let _ = DataFolder::start_anew;
    let _ = Peers::heed_removal;
    let _ = Peers::told_of_removal;
    let _ = Peers::mistaken;
    let _ = Peers::stranger;
}

#[test]
fn service_methods_exist() {
    use crate::request::Caller;
    use crate::server::cluster::ClusterService;
    use crate::server::core::Core;
    use crate::server::front::Front;
    use crate::server::keep_alive::KeepAlive;
    use crate::server::watch::Watches;
    use crate::watch::Session;

    let _ = Core::start;
    let _ = Front::core;
    let _ = Caller::of;
    let _ = ClusterService::own_view;
    let _ = Session::next;
    let _ = Watches::open;
    let _ = |service: &KeepAlive| service.keep_alive(futures::stream::empty());
}

#[test]
fn renamed_items_exist() {
    use crate::api::grpc::observe::METHODS;
    use crate::api::grpc::peer::Own;
    use crate::api::grpc::peer::identity::{FORMAT, PROTOCOL};
    use crate::lease::agreement::{Agreement, RaftAgreement};
    use crate::lease::forward::batch::{Ask, passed_on as _};
    use crate::lease::forward::passed_on;
    use crate::lease::renewals::Beat;
    use crate::model::limits::{ADMIN_QUESTION_WAIT, ADMIN_QUESTIONS, ANSWER_BYTES, ANSWER_TIMEOUT};
    use crate::raft::Room::{Elsewhere, Enough, Nowhere};
    use crate::raft::{DATA_FOLDERS, Surroundings};
    use crate::watch::hub::COME_BACK_AFTER;
}

#[test]
fn renamed_methods_exist() {
    use crate::api::grpc::admin::BootstrapRequest;
    use crate::config::ValidConfig;
    use crate::lease::guard::Census;
    use crate::lease::table::Table;
    use crate::lease::wheel::Wheel;
    use crate::raft::Consensus;
    use crate::service::admission::Admission;
    use crate::watch::Subscription;
    use crate::watch::queue::Queue;

    let _ = BootstrapRequest::give;
    let _ = BootstrapRequest::is_given;
    let _ = ValidConfig::founds;
    let _ = Census::is_mass;
    let _ = Census::is_calm;
    let _ = Table::let_go;
    let _ = Wheel::file;
    let _ = Admission::under_way;
    let _ = Queue::owes;
    let _ = Subscription::begins_anew;
    let _ = Consensus::room;
}
