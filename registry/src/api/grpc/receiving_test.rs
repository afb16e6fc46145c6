use std::collections::VecDeque;
use std::convert::Infallible;

use http_body_util::BodyExt as _;
use proptest::prelude::*;
use tonic::Code;

use super::*;

/// A body that yields the given frames and then stays pending.
struct Frames(VecDeque<Vec<u8>>);

impl Body for Frames {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.0.pop_front() {
            Some(frame) => Poll::Ready(Some(Ok(Frame::data(frame.into())))),
            None => Poll::Pending,
        }
    }
}

fn receiving(frames: impl IntoIterator<Item = Vec<u8>>, budget: &MemoryBudget) -> Receiving<Frames> {
    Receiving::new(Frames(frames.into_iter().collect()), budget.clone())
}

fn message(length: usize) -> Vec<u8> {
    let mut bytes = vec![0];
    bytes.extend(u32::try_from(length).unwrap().to_be_bytes());
    bytes.resize(PREFIX_BYTES + length, 7);
    bytes
}

/// Reads `frames` frames, or returns the code of the first error.
async fn read(body: &mut Receiving<Frames>, frames: usize) -> Result<(), Code> {
    for _ in 0..frames {
        let frame = body.frame().await.expect("the body never ends");
        frame.map_err(|error| Status::from_error(error).code())?;
    }
    Ok(())
}

proptest! {
    /// However a stream is split into frames, the buffered bytes are those after the last complete message.
    #[test]
    fn only_the_partial_message_counts_as_buffered(
        lengths in prop::collection::vec(0..40_usize, 0..6),
        rest in 0..30_usize,
        cuts in prop::collection::vec(1..50_usize, 1..20),
    ) {
        let mut stream: Vec<u8> = lengths.iter().flat_map(|length| message(*length)).collect();
        stream.extend(&message(60)[..rest]);
        let (mut progress, mut left, mut ended) = (Progress::default(), stream.as_slice(), false);
        for cut in cuts.iter().cycle() {
            let (now, later) = left.split_at((*cut).min(left.len()));
            ended |= progress.advance(now);
            left = later;
            if left.is_empty() {
                break;
            }
        }
        prop_assert_eq!(progress.buffered, rest);
        prop_assert_eq!(ended, !lengths.is_empty());
    }
}

#[tokio::test]
async fn only_partial_messages_use_the_budget() {
    let budget = MemoryBudget::new(1_000, "requests");
    let mut greedy = receiving([message(2_000)[..600].to_vec(), message(2_000)[600..900].to_vec()], &budget);
    assert_eq!(read(&mut greedy, 2).await, Ok(()));
    assert_eq!(budget.left(), 100);

    let mut whole = receiving([message(5_000), message(0), message(800)], &budget);
    assert_eq!(read(&mut whole, 3).await, Ok(()), "complete messages need no budget");
    let mut other = receiving([message(2_000)[..200].to_vec()], &budget);
    assert_eq!(read(&mut other, 1).await, Err(Code::ResourceExhausted));

    drop(greedy);
    assert_eq!(budget.left(), 1_000, "the whole budget is released");
}

#[tokio::test]
async fn completed_message_releases_its_budget() {
    let budget = MemoryBudget::new(1_000, "requests");
    let stream = [message(900), message(900)].concat();
    let mut body = receiving(stream.chunks(500).map(<[u8]>::to_vec), &budget);
    assert_eq!(read(&mut body, 4).await, Ok(()));
    assert_eq!(budget.left(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn partial_message_times_out() {
    let budget = MemoryBudget::new(1_000, "requests");
    let mut slow = receiving([message(100)[..50].to_vec()], &budget);
    assert_eq!(read(&mut slow, 2).await, Err(Code::DeadlineExceeded));
    assert_eq!(budget.left(), 1_000);

    let mut quiet = receiving([message(100)], &budget);
    let between = tokio::time::timeout(limits::MESSAGE_TIMEOUT * 10, read(&mut quiet, 2));
    assert!(between.await.is_err(), "a stream may be idle between messages");
}
