//! Feature level 3: policies, tokens and namespace quotas, compared with models that have no indexes.

use std::collections::BTreeMap;

use registry_state::access::*;
use registry_state::limits::ACCESS_ENTRIES_MAX;

use super::*;

fn policy(name: &str, subjects: &[&str], verb: Verb, namespace: &str, prefix: &str) -> Operation {
    let rule = Rule { verbs: vec![verb.into()], namespace: namespace.into(), service_prefix: prefix.into() };
    let subjects = subjects.iter().map(ToString::to_string).collect();
    AccessChange::PutPolicy(Policy { name: name.into(), subjects, rules: vec![rule] }).into()
}

fn reader(name: &str, subjects: &[&str]) -> Operation {
    policy(name, subjects, Verb::Read, "shop", "")
}

fn hash(secret: &str) -> [u8; 32] {
    blake3::hash(secret.as_bytes()).into()
}

fn token(name: &str, secret: &str) -> Operation {
    let token = StaticToken { name: name.into(), hash: hash(secret).into(), ..StaticToken::default() };
    AccessChange::CreateToken(token).into()
}

fn quota(namespace: &str, instances: Option<u64>, bytes: Option<u64>) -> Operation {
    let limits = NamespaceLimits { instances, bytes, watches: None };
    AccessChange::SetQuota(NamespaceQuota { namespace: namespace.into(), limits }).into()
}

fn operator_drain(actor: &str) -> Operation {
    Operation::OperatorDrain(OperatorDrain { target: target("a"), actor: actor.into() })
}

fn exceeded(reply: Reply) -> Option<Quota> {
    match reply {
        Reply::Rejected(Rejection { reason: Reason::QuotaExceeded { quota, .. }, .. }) => Some(quota),
        Reply::Rejected(other) => panic!("{other:?}"),
        _ => None,
    }
}

#[test]
fn level_3_commands_are_rejected_until_the_level_is_raised() {
    for operation in [reader("p", &["cn:a"]), token("t", "s"), quota("*", Some(1), None), operator_drain("x")]
    {
        assert_eq!(operation.required_level(), 3);
        for level in [2, 3] {
            let mut state = cluster_at(level);
            apply(&mut state, register(at("a")));
            let before = state.state_hash();
            assert_eq!(matches!(apply(&mut state, operation.clone()), Reply::Rejected(_)), level == 2);
            assert_eq!(state.state_hash() == before, level == 2);
        }
    }
}

#[test]
fn invalid_changes_name_the_field() {
    let subjects =
        ["", "*", "bob", "cn:", "cn:a\n", "token:", "serviceaccount:a", "serviceaccount:*/a", "spiffe://a/*"];
    let long_subject = format!("cn:{}", "a".repeat(2_000));
    let others = [
        (reader("a b", &["cn:a"]), "name"),
        (reader("p", &[]), "subjects"),
        (reader("p", &["cn:a"; 65]), "subjects"),
        (reader("p", &[long_subject.as_str(); 17]), "policy"),
        (policy("p", &["cn:a"], Verb::Unspecified, "*", ""), "rules[0].verbs"),
        (policy("p", &["cn:a"], Verb::Read, "", ""), "rules[0].namespace"),
        (policy("p", &["cn:a"], Verb::Read, "*", "web*"), "rules[0].service_prefix"),
        (token("a/b", "s"), "name"),
        (quota("", Some(1), None), "namespace"),
    ];
    let subjects = subjects.map(|subject| (reader("p", &[subject]), "subjects[0]"));
    for (operation, field) in subjects.into_iter().chain(others) {
        assert_eq!(operation.check().unwrap_err()[0].field, field, "{operation:?}");
    }
}

#[test]
fn rules_are_limited_by_verb_namespace_and_prefix() {
    let mut state = cluster_at(3);
    apply(&mut state, policy("a", &["cn:a"], Verb::Admin, "shop", "web-"));
    apply(&mut state, policy("b", &["cn:b"], Verb::Register, "*", ""));
    for request @ (subject, verb, namespace, service, expected) in [
        ("cn:a", Verb::Operate, "shop", "web-1", true),
        ("cn:a", Verb::Read, "shop", "web", false),
        ("cn:a", Verb::Read, "shop", "", false),
        ("cn:a", Verb::Read, "shop2", "web-1", false),
        ("cn:a", Verb::Read, "*", "web-1", false),
        ("cn:b", Verb::Register, "*", "", true),
        ("cn:b", Verb::Register, "shop", "db", true),
        ("cn:b", Verb::Read, "shop", "db", false),
    ] {
        assert_eq!(state.access().allows(subject, verb, namespace, service), expected, "{request:?}");
    }
}

#[test]
fn recreated_token_does_not_accept_the_revoked_secret() {
    let mut state = cluster_at(3);
    apply(&mut state, token("ci", "old"));
    let version = state.access().version();
    for duplicate in [token("ci", "new"), token("other", "old")] {
        assert_eq!(apply(&mut state, duplicate), Reply::Rejected(Reason::TokenExists.into()));
    }
    apply(&mut state, AccessChange::RevokeToken("ci".into()).into());
    apply(&mut state, token("ci", "new"));
    assert_eq!(state.access().token(&hash("old")), None);
    assert_eq!(state.access().token(&hash("new")).unwrap().name, "ci");
    assert_ne!(state.access().version(), version);
}

#[test]
fn access_data_is_bounded() {
    let fill = |make: &dyn Fn(&str) -> Operation| {
        let mut state = cluster_at(3);
        (0..=ACCESS_ENTRIES_MAX)
            .find_map(|count| Some((count, exceeded(state.apply(&command(make(&count.to_string()))).reply)?)))
    };
    assert_eq!(fill(&|name| reader(name, &["cn:a"])), Some((4_096, Quota::Policies)));
    assert_eq!(fill(&|name| token(name, name)), Some((4_096, Quota::Tokens)));
    assert_eq!(fill(&|name| quota(name, Some(1), None)), Some((4_096, Quota::NamespaceQuotas)));
    let subject = format!("cn:{}", "a".repeat(2_000));
    assert_eq!(fill(&|name| reader(name, &[subject.as_str(); 16])), Some((97, Quota::PolicyBytes)));
}

#[test]
fn drain_records_its_actor_and_replays_in_either_form() {
    let mut state = cluster_at(3);
    apply(&mut state, register(at("a")));
    let plain = Operation::Drain(Drain { target: target("a"), by_operator: true });
    let key = RequestKey { client: "c".into(), serial: 1, done_below: 1, hash: plain.request_hash() };
    let mut send = |operation| state.apply(&Command { request: Some(key.clone()), ..command(operation) });
    let first = send(operator_drain("cn:ops"));
    for retry in [plain, operator_drain("cn:ops")].map(send) {
        assert_eq!((retry.replayed, &retry.reply), (true, &first.reply));
    }
    assert_eq!(&*state.override_of("default", "cart", "a:80").unwrap().operator_override.actor, "cn:ops");
}

const CALLERS: [&str; 5] =
    ["anonymous", "serviceaccount:a/x", "serviceaccount:a/xy", "serviceaccount:ab/x", "cn:a/x"];

/// Policy subjects, with the indexes of the [`CALLERS`] that each matches.
const SUBJECTS: [(&str, &[usize]); 6] = [
    ("anonymous", &[0, 1, 2, 3, 4]),
    ("authenticated", &[1, 2, 3, 4]),
    ("serviceaccount:a/*", &[1, 2]),
    ("serviceaccount:a/x", &[1]),
    ("cn:a/x", &[4]),
    ("cn:a/*", &[]),
];

const NAMESPACES: [&str; 3] = ["default", "other", "*"];

#[derive(Clone, Debug)]
enum QuotaStep {
    Set(usize, [Option<u64>; 2]),
    /// The length of the zone by namespace and host.
    Register(BTreeMap<(usize, u8), usize>),
    Deregister(u8),
}

fn quota_step() -> impl Strategy<Value = QuotaStep> {
    let limits = [prop::option::of(0..4u64), prop::option::of(0..30u64)];
    prop_oneof![
        (0..3usize, limits).prop_map(|(namespace, limits)| QuotaStep::Set(namespace, limits)),
        prop::collection::btree_map((0..2usize, 0..4u8), 0..6usize, 1..4).prop_map(QuotaStep::Register),
        (0..4u8).prop_map(QuotaStep::Deregister),
    ]
}

/// Instances and bytes. An instance's ID and host take 5 bytes.
fn usage(instances: &BTreeMap<(usize, u8), usize>, namespace: usize) -> [u64; 2] {
    let own = instances.iter().filter(|(key, _)| key.0 == namespace);
    own.fold([0, 0], |[count, bytes], (_, zone)| [count + 1, bytes + 5 + *zone as u64])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn policy_lookup_matches_the_model(
        steps in prop::collection::vec(("[a-d]", prop::collection::vec(0..SUBJECTS.len(), 0..3)), 1..20),
    ) {
        let (mut state, mut model) = (cluster_at(3), BTreeMap::new());
        for (name, subjects) in steps {
            let (version, before) = (state.access().version(), model.clone());
            let operation = if subjects.is_empty() {
                model.remove(&name);
                AccessChange::DeletePolicy(name).into()
            } else {
                model.insert(name.clone(), subjects.clone());
                reader(&name, &subjects.iter().map(|at| SUBJECTS[*at].0).collect::<Vec<_>>())
            };
            prop_assert_eq!(apply(&mut state, operation), Reply::AccessChanged { changed: model != before });
            prop_assert_eq!(state.access().version() == version, model == before);
            for (index, caller) in CALLERS.iter().enumerate() {
                let matches = |name: &&String| model[*name].iter().any(|at| SUBJECTS[*at].1.contains(&index));
                let found = state.access().policies_for(caller).map(|policy| &policy.name);
                prop_assert!(found.eq(model.keys().filter(matches)), "{}", caller);
            }
        }
    }

    #[test]
    fn namespace_quotas_match_the_model(steps in prop::collection::vec(quota_step(), 1..30)) {
        let (mut state, mut instances, mut quotas) = (cluster_at(3), BTreeMap::new(), [[None; 2]; 3]);
        for step in steps {
            let (mut next, mut expected) = (instances.clone(), None);
            let operation = match step {
                QuotaStep::Set(namespace, limits) => {
                    quotas[namespace] = limits;
                    quota(NAMESPACES[namespace], limits[0], limits[1])
                }
                QuotaStep::Deregister(host) => {
                    next.remove(&(0, host));
                    deregister(&host.to_string())
                }
                QuotaStep::Register(entries) => batch(entries.into_iter().map(|((namespace, host), zone)| {
                    let before = usage(&next, namespace);
                    next.insert((namespace, host), zone);
                    let after = usage(&next, namespace);
                    for (kind, quota) in [(0, Quota::NamespaceInstances), (1, Quota::NamespaceBytes)] {
                        let limit = quotas[namespace][kind].or(quotas[2][kind]).unwrap_or(u64::MAX);
                        expected = expected.or((after[kind] > before[kind].max(limit)).then_some(quota));
                    }
                    let (namespace, zone) = (NAMESPACES[namespace].into(), "z".repeat(zone));
                    Registration { namespace, zone, ..at(&host.to_string()) }
                }).collect()),
            };
            prop_assert_eq!(exceeded(apply(&mut state, operation)), expected);
            if expected.is_none() {
                instances = next;
            }
            for (index, name) in NAMESPACES.iter().enumerate() {
                let used = [state.namespace_counts(name).total.into(), state.namespace_bytes(name)];
                prop_assert_eq!(used, usage(&instances, index));
            }
        }
    }
}
