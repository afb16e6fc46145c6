//! Names every compatibility item, so that removing one fails the build of the tests. `cargo-semver-checks`
//! skips hidden items.

#![allow(deprecated, unused_imports, reason = "the items are named but not used")]

#[test]
fn top_level_paths_exist() {
    use registry::{
        crash_point::CrashPoint, descriptors::raise_limit, environment::Environment, exit::Exit,
        hosts_file::resolver, http::serve, read_index::ReadIndexer, shutdown::Parts, telemetry::LogFormat,
    };
}

#[test]
fn cluster_paths_exist() {
    {
        use registry::founding::{Answer, Offer, Own, Step, decide, judge_offer};
    }
    {
        use registry::identity::{DataFolder, FolderLock, Identity, MemberId};
    }
    {
        use registry::joining::{Answer, Asking, JoinState, Next};
    }
    {
        use registry::member_health::{MemberHealth, MemberReport};
    }
    {
        use registry::membership::{Introducer, Membership, TransferWish, View, Why};
    }
    {
        use registry::peers::{Heeding, Hints, Peers};
    }
    {
        use registry::standing::{Cause, Stage, Standing};
    }
}

#[test]
fn request_paths_exist() {
    use registry::request::forward::{Forwarded, Forwarder, decode_status, encode_status};
    use registry::request::load::{ClientCalls, Load};
    use registry::request::write::{Answer, Write, Writer};
    use registry::request::{Caller, admit, page, parse_timeout, pending, read, time_allowed};
}

#[test]
fn server_paths_exist() {
    use registry::server::admin::{AdminService, Word};
    use registry::server::core::{Core, CoreParts};
    use registry::server::front::Front;
    use registry::server::header::{Head, Headers};
    use registry::server::keep_alive::{Heads, KeepAlive};
    use registry::server::seats::{Seat, Seats};
    use registry::server::watch::{WatchStream, Watches};
    use registry::server::{convert, drain, limits, listen, observe, peer, routes};
}

#[test]
fn cluster_methods_exist() {
    use registry::identity::DataFolder;
    use registry::peers::Peers;
    use registry::standing::{Cause, Standing};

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
    use registry::request::Caller;
    use registry::server::cluster::ClusterService;
    use registry::server::core::Core;
    use registry::server::front::Front;
    use registry::server::keep_alive::KeepAlive;
    use registry::server::watch::Watches;
    use registry::watch::Session;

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
    use registry::api::grpc::observe::METHODS;
    use registry::api::grpc::peer::Own;
    use registry::api::grpc::peer::identity::{FORMAT, PROTOCOL};
    use registry::lease::agreement::{Agreement, RaftAgreement};
    use registry::lease::forward::batch::{Ask, passed_on as _};
    use registry::lease::forward::passed_on;
    use registry::lease::renewals::Beat;
    use registry::model::limits::{ADMIN_QUESTION_WAIT, ADMIN_QUESTIONS, ANSWER_BYTES, ANSWER_TIMEOUT};
    use registry::raft::Room::{Elsewhere, Enough, Nowhere};
    use registry::raft::{DATA_FOLDERS, Surroundings};
    use registry::watch::hub::COME_BACK_AFTER;
}

#[test]
fn renamed_methods_exist() {
    use registry::api::grpc::admin::BootstrapRequest;
    use registry::config::ValidConfig;
    use registry::lease::guard::Census;
    use registry::lease::table::Table;
    use registry::lease::wheel::Wheel;
    use registry::raft::Consensus;
    use registry::service::admission::Admission;
    use registry::watch::Subscription;
    use registry::watch::queue::Queue;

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
