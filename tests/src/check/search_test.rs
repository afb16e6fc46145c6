//! The witness-based checker and the search must agree, on both correct and corrupted histories.

use std::time::Duration;

use proptest::prelude::*;
use registry_proto::v1;

use super::example::{Example, deregister, discover, register, timeline};
use super::history::{Call, History, Operation, Outcome, Response, Time};
use super::{linear, search};

const MILLISECOND: Duration = Duration::from_millis(1);

/// One call of a random run. Times are in milliseconds.
#[derive(Debug, Clone)]
struct Plan {
    call: u8,
    id: u8,
    start: u16,
    request_delay: u16,
    response_delay: u16,
    /// 0 to 6: the call succeeds; 7 and 8: the response is lost; 9: the request is lost.
    fate: u8,
}

fn plan() -> impl Strategy<Value = Plan> {
    (0..6_u8, 0..2_u8, 0..60_u16, 1..20_u16, 1..20_u16, 0..10_u8).prop_map(
        |(call, id, start, request_delay, response_delay, fate)| Plan {
            call,
            id,
            start,
            request_delay,
            response_delay,
            fate,
        },
    )
}

/// How one call is corrupted.
#[derive(Debug, Clone, Copy)]
enum Corruption {
    Nothing,
    Revision(i8),
    Earlier,
    Later,
    Content,
    Outcome,
    FalseRejection,
    Request,
}

fn corruption() -> impl Strategy<Value = Corruption> {
    prop_oneof![
        Just(Corruption::Nothing),
        prop_oneof![Just(-1), Just(1)].prop_map(Corruption::Revision),
        Just(Corruption::Earlier),
        Just(Corruption::Later),
        Just(Corruption::Content),
        Just(Corruption::Outcome),
        Just(Corruption::FalseRejection),
        Just(Corruption::Request),
    ]
}

/// Adds a small offset per call and stage, so that no two times are equal.
fn at(plan: u16, number: usize, stage: u32) -> Time {
    MILLISECOND * u32::from(plan)
        + Duration::from_micros(number as u64 * 10)
        + Duration::from_nanos(stage.into())
}

/// Runs the plans against a correct registry.
fn run(plans: &[Plan]) -> History {
    let mut run = Example::default();
    let mut effects: Vec<(Time, usize)> = (0..plans.len())
        .map(|number| (at(plans[number].start + plans[number].request_delay, number, 1), number))
        .collect();
    effects.sort();
    let mut operations: Vec<Option<Operation>> = vec![None; plans.len()];
    for (now, number) in effects {
        let plan = &plans[number];
        run.now = now;
        let id = ["a", "b"][usize::from(plan.id)];
        let present = run.read().instances.into_iter().find(|instance| instance.instance_id == id);
        let call = match plan.call {
            0 | 1 => register(id, &number.to_string()),
            2 => register(id, "same"),
            3 => deregister(id, 0),
            4 => deregister(id, present.as_ref().map_or(0, |instance| instance.incarnation)),
            _ => discover(),
        };
        let outcome = match plan.fate {
            0..7 => Outcome::Succeeded(run.apply(&call)),
            7..9 => {
                run.apply(&call);
                Outcome::Unknown("lost".into())
            }
            _ => Outcome::Unknown("lost".into()),
        };
        if plan.fate == 0 && present.is_some() && run.read().instances.iter().any(|i| i.instance_id == id) {
            run.now += Duration::from_micros(1);
            run.expire(id);
        }
        let (client, session) = (format!("client-{number}"), None);
        let invoked = at(plan.start, number, 0);
        let ended = Some(at(plan.start + plan.request_delay + plan.response_delay, number, 2));
        operations[number] = Some(Operation { client, session, invoked, ended, call, outcome });
    }
    let history = run.history(0);
    let mut operations: Vec<Operation> = operations.into_iter().flatten().collect();
    operations.sort_by_key(|call| call.invoked);
    History { operations, watches: vec![history.watches[0].clone()], end: Duration::from_secs(9), ..history }
}

fn header(response: &mut Response) -> &mut v1::ResponseHeader {
    let header = match response {
        Response::Registered(response) => &mut response.header,
        Response::Deregistered(response) => &mut response.header,
        Response::Discovered(response) => &mut response.header,
        other => unreachable!("no example makes {other:?}"),
    };
    header.as_mut().expect("a header")
}

fn apply(corruption: Corruption, call: &mut Operation) {
    let length = MILLISECOND * 15;
    match (corruption, &mut call.outcome) {
        (Corruption::Revision(by), Outcome::Succeeded(response)) => {
            let revision = &mut header(response).revision;
            *revision = revision.saturating_add_signed(by.into());
        }
        (Corruption::Earlier, _) => {
            call.invoked = call.invoked.saturating_sub(length);
            call.ended = call.ended.map(|ended| ended.saturating_sub(length).max(call.invoked));
        }
        (Corruption::Later, _) => {
            call.invoked += length;
            call.ended = call.ended.map(|ended| ended + length);
        }
        (Corruption::Content, Outcome::Succeeded(Response::Discovered(response)))
            if !response.instances.is_empty() =>
        {
            response.instances[0].metadata.insert("mark".into(), "spoiled".into());
        }
        (Corruption::Content, Outcome::Succeeded(Response::Registered(response))) => {
            response.incarnation += 1
        }
        (Corruption::Outcome, Outcome::Succeeded(Response::Deregistered(response))) => response.removed ^= 1,
        (Corruption::Outcome, outcome @ Outcome::Succeeded(_)) => {
            *outcome = Outcome::Unknown("spoiled".into())
        }
        (Corruption::FalseRejection, outcome) => *outcome = Outcome::Rejected("NO_QUORUM".into()),
        (Corruption::Request, _) => {
            if let Call::Register(request) = &mut call.call {
                request.metadata.insert("mark".into(), "elsewhere".into());
            }
        }
        _ => {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn both_checkers_accept_correct_histories(plans in prop::collection::vec(plan(), 1..10)) {
        let history = run(&plans);
        let timeline = timeline(&history);
        prop_assert_eq!(linear::check(&history, &timeline), []);
        prop_assert!(search::is_linearizable(&history, &timeline));
    }

    #[test]
    fn checkers_agree_on_corrupted_histories(
        plans in prop::collection::vec(plan(), 1..10),
        which in any::<prop::sample::Index>(),
        corruption in corruption(),
    ) {
        let mut history = run(&plans);
        let timeline = timeline(&history);
        let which = which.index(history.operations.len());
        apply(corruption, &mut history.operations[which]);
        let witness = linear::check(&history, &timeline);
        let searched = search::is_linearizable(&history, &timeline);
        prop_assert_eq!(witness.is_empty(), searched, "the witness says {:#?}", witness);
    }
}
