//! Property tests: random commands compared with a naive model, and corrupted input.
//!
//! The model (`tests/model/`) is written from the rules in `docs/`. It uses plain maps, copies the whole
//! state, and derives events by comparing before and after.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "model/compare.rs"]
mod compare;
#[path = "model/dice.rs"]
mod dice;
#[path = "model/generate.rs"]
mod generate;
#[path = "model/naive.rs"]
mod naive;
#[path = "model/register.rs"]
mod register;
#[path = "model/rules.rs"]
mod rules;

use std::collections::BTreeMap;

use dice::Dice;
use naive::Model;
use proptest::prelude::*;
use registry_state::*;

/// A number of cases that is fast enough for every build. Set `PROPTEST_CASES=5000` for a longer run.
fn config() -> ProptestConfig {
    const CASES: u32 = 64;
    let chosen = std::env::var_os("PROPTEST_CASES").is_some();
    let defaults = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    if chosen { defaults } else { ProptestConfig { cases: CASES, ..defaults } }
}

/// A sequence of commands, each made of a few random bytes.
fn sequence(commands: usize) -> impl Strategy<Value = Vec<Vec<u8>>> {
    prop::collection::vec(prop::collection::vec(any::<u8>(), 48), 1..commands)
}

fn reloaded(state: &State) -> State {
    let mut decoder = StateDecoder::new();
    for record in state.records() {
        assert!(record.len() <= limits::SNAPSHOT_RECORD_BYTES);
        decoder.push(&record).unwrap();
    }
    decoder.finish().unwrap()
}

/// The leader's view of the leases, built only from [`LeaseChange`]s.
type Deadlines = BTreeMap<u64, (u64, u32, LeaseHold)>;

fn apply_lease_changes(deadlines: &mut Deadlines, changes: &[LeaseChange]) {
    for change in changes {
        match *change {
            LeaseChange::Opened { id, version, ttl_ms } => {
                assert_eq!(deadlines.insert(id, (version, ttl_ms, LeaseHold::None)), None);
            }
            LeaseChange::Touched { id, version, ttl_ms } => {
                assert!(deadlines.insert(id, (version, ttl_ms, LeaseHold::None)).is_some());
            }
            LeaseChange::Held { id, version } => {
                let lease = deadlines.get_mut(&id).unwrap();
                *lease = (version, lease.1, LeaseHold::Held);
            }
            LeaseChange::Released { id, version } => {
                let lease = deadlines.get_mut(&id).unwrap();
                *lease = (version, lease.1, LeaseHold::Released);
            }
            LeaseChange::Closed { id } => assert!(deadlines.remove(&id).is_some()),
        }
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn state_matches_the_model(bytes in sequence(100)) {
        let mut state = State::default();
        let mut model = Model::default();
        let mut deadlines = Deadlines::new();
        for bytes in &bytes {
            let mut dice = Dice::new(bytes);
            let command = generate::command(&mut dice, &model);
            let before = state.clone();
            let applied = state.apply(&command);
            let expected = model.apply(&command);
            prop_assert_eq!(&applied.reply, &expected.reply, "{:?}", command);
            prop_assert_eq!(applied.revision, expected.revision, "{:?}", command);
            prop_assert_eq!(applied.replayed, expected.replayed);
            let events = applied.events.as_ref().map(|changes| {
                assert_eq!(changes.revision, state.revision());
                let mut events = changes.events.clone();
                events.sort_by_key(|e| (e.instance.service.clone(), e.instance.instance_id.clone()));
                events
            });
            prop_assert_eq!(events, expected.events, "{:?}", command);
            apply_lease_changes(&mut deadlines, &applied.leases);
            let leases: Deadlines = state.leases().map(|l| (l.id, (l.version, l.ttl_ms, l.hold))).collect();
            prop_assert_eq!(&deadlines, &leases);
            state.check_invariants().map_err(TestCaseError::fail)?;
            model.compare(&state).map_err(TestCaseError::fail)?;
            if matches!(applied.reply, Reply::Rejected(_)) {
                prop_assert_eq!(before.revision(), state.revision());
            }
            // A clone is unaffected by later commands.
            before.check_invariants().map_err(TestCaseError::fail)?;
        }
    }

    #[test]
    fn restored_snapshot_behaves_like_the_original(bytes in sequence(80), cut in 0usize..80) {
        let mut state = State::default();
        let mut model = Model::default();
        let mut replica: Option<State> = None;
        for (at, bytes) in bytes.iter().enumerate() {
            let command = generate::command(&mut Dice::new(bytes), &model);
            model.apply(&command);
            let applied = state.apply(&command);
            if let Some(replica) = &mut replica {
                prop_assert_eq!(&replica.apply(&command), &applied);
            }
            if at == cut || at % 16 == 0 {
                let loaded = reloaded(&state);
                loaded.check_invariants().map_err(TestCaseError::fail)?;
                prop_assert!(loaded.records().eq(state.records()));
                replica = Some(loaded);
            }
            let replica_hash = replica.as_ref().map_or(state.state_hash(), State::state_hash);
            prop_assert_eq!(replica_hash, state.state_hash());
        }
    }

    #[test]
    fn commands_survive_encoding(bytes in sequence(20)) {
        let mut model = Model::default();
        for bytes in &bytes {
            let command = generate::command(&mut Dice::new(bytes), &model);
            let encoded = command.encode();
            prop_assert_eq!(encoded.len(), command.encoded_len());
            prop_assert_eq!(Command::decode(&encoded).unwrap(), command.clone());
            model.apply(&command);
        }
    }

    #[test]
    fn would_renew_agrees_with_apply(bytes in sequence(60)) {
        let mut state = State::default();
        let model = &mut Model::default();
        for bytes in &bytes {
            let command = generate::command(&mut Dice::new(bytes), model);
            if let Operation::Register(Register { registration: Some(registration), .. }) = &command.operation
                && let Some(lease) = state.would_renew(registration, command.request.as_ref())
            {
                let applied = state.clone().apply(&command);
                let renewed = matches!(applied.reply,
                    Reply::Registered { outcome: RegisterOutcome::Renewed, lease_id, .. } if lease_id == lease);
                prop_assert!(renewed && applied.events.is_none() && !applied.replayed, "{:?}", applied);
            }
            state.apply(&command);
            model.apply(&command);
        }
    }

    #[test]
    fn corrupted_commands_preserve_invariants(bytes in sequence(60), noise in prop::collection::vec(any::<(u16, u8)>(), 60)) {
        let mut state = State::default();
        let mut model = Model::default();
        for (at, bytes) in bytes.iter().enumerate() {
            let mut dice = Dice::new(bytes);
            let corrupt = dice.roll(3) == 0;
            let mut command = generate::command(&mut dice, &model);
            model.apply(&command);
            if corrupt {
                // Corrupt one byte. Any command that still decodes must leave the state consistent.
                let mut encoded = command.encode();
                let (offset, value) = noise[at % noise.len()];
                let offset = usize::from(offset) % encoded.len();
                encoded[offset] = value;
                let Ok(corrupted) = Command::decode(&encoded) else { continue };
                command = corrupted;
            }
            state.apply(&command);
            state.check_invariants().map_err(TestCaseError::fail)?;
        }
        reloaded(&state);
    }

    #[test]
    fn decoders_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Command::decode(&bytes);
        let mut decoder = StateDecoder::new();
        let _ = decoder.push(&bytes);
        let _ = decoder.finish();
    }

    #[test]
    fn corrupted_snapshot_is_rejected_or_has_the_same_hash(bytes in sequence(40), offset in any::<u32>(), value in any::<u8>()) {
        let mut state = State::default();
        let mut model = Model::default();
        for bytes in &bytes {
            let command = generate::command(&mut Dice::new(bytes), &model);
            model.apply(&command);
            state.apply(&command);
        }
        let mut records: Vec<_> = state.records().collect();
        let record = offset as usize % records.len();
        let at = offset as usize / records.len() % records[record].len();
        if records[record][at] == value {
            return Ok(());
        }
        records[record][at] = value;
        let mut decoder = StateDecoder::new();
        for record in &records {
            if decoder.push(record).is_err() {
                return Ok(());
            }
        }
        // The hash does not cover stored client outcomes or past events, so corruption there can go
        // undetected.
        if let Ok(loaded) = decoder.finish() {
            prop_assert_eq!(loaded.state_hash(), state.state_hash());
        }
    }
}

/// The generator must produce every kind of reply and event, or the properties above prove little.
#[test]
fn generator_covers_every_reply_and_event() {
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    // A linear congruential generator (Knuth's MMIX constants): the same bytes in every run.
    let mut random = 1u64;
    let mut byte = || {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 56) as u8
    };
    for _ in 0..80 {
        let mut state = State::default();
        let mut model = Model::default();
        for _ in 0..150 {
            let bytes: Vec<u8> = (0..48).map(|_| byte()).collect();
            let command = generate::command(&mut Dice::new(&bytes), &model);
            model.apply(&command);
            let applied = state.apply(&command);
            let name = |text: String| text.split([' ', '(', '{']).next().unwrap_or_default().to_owned();
            let mut note = |what: String| *seen.entry(what).or_default() += 1;
            let replayed = if applied.replayed { "replayed " } else { "" };
            match &applied.reply {
                Reply::Rejected(rejection) => {
                    note(format!("{replayed}{}", name(format!("{:?}", rejection.reason))))
                }
                Reply::Registered { outcome, .. } => note(format!("{replayed}{outcome:?}")),
                reply => note(format!("{replayed}{}", name(format!("{reply:?}")))),
            }
            for event in applied.events.iter().flat_map(|changes| &changes.events) {
                note(format!("event {:?}", event.cause));
            }
            for change in &applied.leases {
                note(format!("lease {}", name(format!("{change:?}"))));
            }
        }
    }
    let expected = [
        "AlreadyInitialized BatchRegistered Created Deregistered Drained Expired GuardTicked Initialized",
        "InstanceNotFound InvalidField LeaseExpired MemberAdded MemberRemoved MembersRemoved MembershipOwned",
        "NotInitialized OverrideCleared OverrideSet OverridesEnded OverridesTicked Protected ProtectionEnded",
        "QuotaExceeded Renewed Replaced RequestIdReused RequestSuperseded SessionUnknown SettingsChanged",
        "SettingsUpdated StaleIncarnation StateSet Unprotected Updated",
    ];
    let replayed = "Created Renewed RegistrationGone Deregistered StateSet BatchRegistered QuotaExceeded";
    let causes = "Registered Replaced StateReported OverrideSet OverrideCleared OverrideExpired Protected Recovered \
                  Expired Deregistered Operator";
    let leases = "Opened Touched Held Released Closed";
    let wanted = expected
        .iter()
        .flat_map(|line| line.split_whitespace().map(str::to_owned))
        .chain(replayed.split_whitespace().map(|word| format!("replayed {word}")))
        .chain(causes.split_whitespace().map(|word| format!("event {word}")))
        .chain(leases.split_whitespace().map(|word| format!("lease {word}")));
    let missing: Vec<_> = wanted.filter(|what| seen.get(what).copied().unwrap_or(0) == 0).collect();
    assert!(missing.is_empty(), "never generated: {missing:?} of {seen:#?}");
}
