//! Tracks the highest position that a client has seen, so that its reads never go backwards (I3).

use parking_lot::Mutex;
use registry_proto::v1::{Position, ResponseHeader};

/// The highest position in any response.
#[derive(Debug, Default)]
pub(crate) struct Session {
    seen: Mutex<Option<Position>>,
}

impl Session {
    pub(crate) fn position(&self) -> Option<Position> {
        *self.seen.lock()
    }

    /// Records a response header. Epochs are unordered, so the latest response determines the current one.
    pub(crate) fn observe(&self, header: &ResponseHeader) {
        if header.epoch == 0 {
            return;
        }
        self.reached(Position { epoch: header.epoch, revision: header.revision });
    }

    /// Records a position that was returned to the application.
    pub(crate) fn reached(&self, position: Position) {
        let mut seen = self.seen.lock();
        match &mut *seen {
            Some(old) if old.epoch == position.epoch => old.revision = old.revision.max(position.revision),
            other => *other = Some(position),
        }
    }

    /// Clears the position after the registry reported that it belongs to another history.
    pub(crate) fn forget(&self) {
        *self.seen.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_increases_within_an_epoch_and_follows_a_new_one() {
        let session = Session::default();
        let header = |epoch, revision| ResponseHeader { epoch, revision, ..Default::default() };
        for (seen, expected) in [((7, 5), (7, 5)), ((7, 3), (7, 5)), ((9, 1), (9, 1)), ((0, 8), (9, 1))] {
            session.observe(&header(seen.0, seen.1));
            let position = session.position().unwrap();
            assert_eq!((position.epoch, position.revision), expected);
        }
    }
}
