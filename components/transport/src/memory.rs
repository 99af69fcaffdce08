//! A lane without a connection, for benchmarks of the queue and the frames.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, stream::BoxStream};
use proto::{convert::Result, raft as wire};
use store::{Lane, Ledger, StoreMessage};

use crate::{
    codec::decode_into,
    frames::{FrameMaker, Window},
    lane_metrics::LaneMetrics,
    queue::LaneQueue,
};

/// A lane whose frames the caller carries.
pub struct MemoryLane {
    queue: Arc<LaneQueue>,
    window: Arc<Window>,
    frames: BoxStream<'static, wire::Frame>,
}

impl MemoryLane {
    #[must_use]
    pub fn new(lane: Lane) -> MemoryLane {
        let (metrics, window) = (Arc::new(LaneMetrics::new(lane)), Arc::default());
        let queue = Arc::new(LaneQueue::new(lane, Arc::clone(&metrics)));
        let (generation, open) = (queue.on_connecting(), wire::LaneOpen::default());
        let maker = FrameMaker::new(Arc::clone(&queue), metrics, Arc::clone(&window), generation, open);
        MemoryLane { queue, window, frames: maker.into_stream().boxed() }
    }

    pub fn push(&self, messages: Vec<StoreMessage>, ledger: Option<&Arc<Ledger>>) {
        self.queue.push(messages, ledger);
    }

    /// Takes the next frame, which counts as acknowledged.
    pub fn take_frame(&mut self) -> Option<wire::Frame> {
        self.frames.next().now_or_never()?.inspect(|frame| self.window.on_acknowledged(frame.sequence))
    }

    /// Decodes a frame, as its receiver does.
    pub fn messages_of(frame: wire::Frame) -> Result<Vec<StoreMessage>> {
        let mut messages = Vec::with_capacity(frame.messages.len());
        frame.messages.into_iter().try_for_each(|message| decode_into(message, &mut messages))?;
        Ok(messages)
    }
}
