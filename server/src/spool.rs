//! Lines on their way to an output that may block. A thread writes them, so no caller waits for a reader or a disk.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

/// The most bytes that wait in a spool: about 10,000 lines.
const WAITING_BYTES_MAX: usize = 2 << 20;
/// The time without progress after which a process that ends takes an output for blocked.
const FLUSH_STALL_MAX: Duration = Duration::from_secs(1);
/// The longest time for which a process that ends waits for slow outputs.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(5);

static SPOOLS: Mutex<Vec<Weak<Spool>>> = Mutex::new(Vec::new());

/// A bounded queue of lines, with the thread that empties it.
#[derive(Default)]
pub(crate) struct Spool {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    has_progress: Condvar,
}

#[derive(Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    size_bytes: usize,
    taken_count: usize,
    /// The number of taken lines that the thread is done with.
    written_count: usize,
}

impl Spool {
    /// Starts the thread, which passes up to `batch_lines_max` lines at a time to `write`.
    pub(crate) fn start(
        name: &str,
        batch_lines_max: usize,
        mut write: impl FnMut(&[Vec<u8>]) + Send + 'static,
    ) -> io::Result<Arc<Spool>> {
        let spool = Arc::new(Spool::default());
        let own = Arc::clone(&spool);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            loop {
                let batch = own.next_batch(batch_lines_max);
                write(&batch);
                own.queue.lock().written_count += batch.len();
                own.has_progress.notify_all();
            }
        })?;
        SPOOLS.lock().push(Arc::downgrade(&spool));
        Ok(spool)
    }

    /// Adds a line. Returns false if the spool is full, and drops the line.
    #[must_use]
    pub(crate) fn push(&self, line: Vec<u8>) -> bool {
        self.push_within(line, WAITING_BYTES_MAX)
    }

    /// Adds a line even to a full spool, for the process ends.
    pub(crate) fn push_last(&self, line: Vec<u8>) {
        self.push_within(line, usize::MAX);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().lines.is_empty()
    }

    fn push_within(&self, line: Vec<u8>, bytes_max: usize) -> bool {
        let mut queue = self.queue.lock();
        let has_room = queue.size_bytes + line.len() <= bytes_max;
        if has_room {
            queue.size_bytes += line.len();
            queue.taken_count += 1;
            queue.lines.push_back(line);
            self.has_lines.notify_one();
        }
        has_room
    }

    fn next_batch(&self, lines_max: usize) -> Vec<Vec<u8>> {
        let mut queue = self.queue.lock();
        self.has_lines.wait_while(&mut queue, |queue| queue.lines.is_empty());
        let count = queue.lines.len().min(lines_max);
        let batch: Vec<_> = queue.lines.drain(..count).collect();
        queue.size_bytes -= batch.iter().map(Vec::len).sum::<usize>();
        batch
    }

    /// Waits until the present lines are written, while the output makes progress.
    fn flush(&self, deadline: Instant) {
        let mut queue = self.queue.lock();
        let wanted_count = queue.taken_count;
        while queue.written_count < wanted_count {
            if self
                .has_progress
                .wait_until(&mut queue, deadline.min(Instant::now() + FLUSH_STALL_MAX))
                .timed_out()
            {
                return;
            }
        }
    }
}

/// Gives all outputs a short time for their last lines.
pub(crate) fn flush_all() {
    let deadline = Instant::now() + FLUSH_TIME_MAX;
    let spools: Vec<_> = SPOOLS.lock().iter().filter_map(Weak::upgrade).collect();
    // The log is the first spool, and the threads of the others write to it.
    spools.iter().rev().for_each(|spool| spool.flush(deadline));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_output_holds_up_no_line_and_no_flush_and_later_gets_the_last_line() {
        let (output, reader) = std::sync::mpsc::sync_channel(0);
        let spool =
            Spool::start("test", 1, move |lines| drop(output.send(lines.concat()))).expect("a thread");
        let line = |number: u8| vec![number; WAITING_BYTES_MAX / 4];
        let taken: Vec<u8> = (0..20).filter(|number| spool.push(line(*number))).collect();
        assert!((4..=5).contains(&taken.len()), "the queue has four, and the thread may have one: {taken:?}");
        spool.push_last(line(99));
        spool.flush(Instant::now() + FLUSH_TIME_MAX);
        let read: Vec<u8> = reader.iter().take(taken.len() + 1).map(|line| line[0]).collect();
        assert_eq!(read, [taken, vec![99]].concat());
    }
}
