//! Applies every accepted command to a fixture state that contains every kind of object (P/R1).

use registry_state::{Command, Operation, RaiseFeatureLevel, State, StateDecoder};

/// The fixture's length-prefixed records: the oldest snapshot format that must still load.
const RECORDS: &[u8] = include_bytes!("../../registry/crates/state/tests/data/state-v1.records");

/// The fixture's cluster ID.
pub const CLUSTER: &str = "5d2c0ed1-6a3a-4f0e-8a39-0242ac120002";

/// The fixture's records.
pub fn records() -> Vec<&'static [u8]> {
    let (mut records, mut rest) = (Vec::new(), RECORDS);
    while let Some((length, tail)) = rest.split_first_chunk::<4>() {
        let (record, tail) = tail.split_at(u32::from_be_bytes(*length) as usize);
        records.push(record);
        rest = tail;
    }
    records
}

/// Decodes a state, or returns `None` if the records are invalid.
pub fn load<R: AsRef<[u8]>>(records: impl IntoIterator<Item = R>) -> Option<State> {
    let mut decoder = StateDecoder::new();
    records.into_iter().try_for_each(|record| decoder.push(record.as_ref())).ok()?;
    decoder.finish().ok()
}

thread_local! {
    /// Cloned for each input, which is cheap.
    static FIXTURE: State = load(records()).expect("the oldest snapshot loads");
}

/// Applies a command to the fixture. The state must keep its invariants and survive a snapshot round trip.
pub fn apply(command: &Command) -> State {
    assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(command), "the command must round-trip");
    let mut state = FIXTURE.with(State::clone);
    let operation =
        Operation::RaiseFeatureLevel(RaiseFeatureLevel { level: command.operation.required_level() });
    state.apply(&Command { proposed_at_unix_ms: 0, request: None, operation });
    state.apply(command);
    if let Err(broken) = state.check_invariants() {
        panic!("{broken} after {command:?}");
    }
    let loaded = load(state.records()).expect("the snapshot loads");
    assert_eq!(loaded.state_hash(), state.state_hash());
    state
}
