//! The futures that wait while the leader drives the connection for them.
//!
//! They are woken only after the engine's lock is released: an executor may need a lock of its own
//! for that, whose holder waits for the engine.

use std::task::Waker;

use super::target::Target;

/// So many are woken without an allocation.
const FEW: usize = 16;

#[derive(Default)]
pub(in crate::primary) struct Wakers {
    /// Sorted by target. New targets usually come last, so an insert is cheap. Unlike a tree, the
    /// vector keeps its memory.
    waiting: Vec<(Target, Waker)>,
    /// To be woken once the lock is released.
    woken: Vec<Waker>,
}

impl Wakers {
    pub(in crate::primary) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Each target has one future. A new waker replaces the last one.
    pub(in crate::primary) fn insert(&mut self, target: Target, waker: &Waker) {
        match self.place(target) {
            Ok(place) => self.waiting[place].1.clone_from(waker),
            Err(place) => self.waiting.insert(place, (target, waker.clone())),
        }
    }

    pub(super) fn remove(&mut self, target: Target) {
        if let Ok(place) = self.place(target) {
            self.waiting.remove(place);
        }
    }

    /// Wakes the futures whose target is decided. Returns how many.
    pub(in crate::primary) fn wake_decided(&mut self, is_decided: impl Fn(Target) -> bool) -> usize {
        let before = self.woken.len();
        let decided = self.waiting.extract_if(.., |(target, _)| is_decided(*target));
        self.woken.extend(decided.map(|(_, waker)| waker));
        self.woken.len() - before
    }

    /// Wakes the future with the first target, if there is one, to lead. It stays registered.
    pub(in crate::primary) fn wake_next(&mut self) {
        self.woken
            .extend(self.waiting.first().map(|(_, waker)| waker.clone()));
    }

    /// Whether there are futures to wake.
    pub(in crate::primary) fn wakes(&self) -> bool {
        !self.woken.is_empty()
    }

    /// The futures to wake.
    pub(in crate::primary) fn take_woken(&mut self) -> Woken {
        let mut few = [const { None }; FEW];
        let first = self.woken.len().min(FEW);
        for (place, waker) in few.iter_mut().zip(self.woken.drain(..first)) {
            *place = Some(waker);
        }
        let rest = if self.woken.is_empty() {
            Vec::new()
        } else {
            std::mem::take(&mut self.woken)
        };
        Woken { few, rest }
    }

    fn place(&self, target: Target) -> Result<usize, usize> {
        self.waiting.binary_search_by_key(&target, |(target, _)| *target)
    }
}

/// Futures that were taken out of the queue.
pub(in crate::primary) struct Woken {
    few: [Option<Waker>; FEW],
    rest: Vec<Waker>,
}

impl Woken {
    /// Wakes them. For a thread without the engine's lock.
    pub(in crate::primary) fn wake(self) {
        let few = self.few.into_iter().flatten();
        few.chain(self.rest).for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_is_woken_once_by_its_last_waker_and_not_after_it_left() {
        let counts: [Arc<Count>; 4] = Default::default();
        let mut wakers = Wakers::default();
        for (target, count) in [
            (Target::Confirm(1), 0),
            (Target::Set(7), 1),
            (Target::Set(5), 2),
            (Target::Set(7), 3),
        ] {
            wakers.insert(target, &Arc::clone(&counts[count]).into());
        }
        wakers.remove(Target::Set(5));
        wakers.remove(Target::Set(6));
        assert_eq!(wakers.wake_decided(|target| target <= Target::Set(7)), 1);
        assert_eq!(wakers.wake_decided(|_| true), 1);
        assert!(wakers.is_empty());
        assert!(
            counts.iter().all(|count| count.0.load(Ordering::Relaxed) == 0),
            "not yet"
        );
        wakers.take_woken().wake();
        assert!(!wakers.wakes());
        assert_eq!(counts.map(|count| count.0.load(Ordering::Relaxed)), [1, 0, 0, 1]);
    }

    #[test]
    fn many_are_woken_together() {
        let count = Arc::<Count>::default();
        let mut wakers = Wakers::default();
        for target in 0..3 * FEW as u64 {
            wakers.insert(Target::Set(target), &Arc::clone(&count).into());
        }
        wakers.wake_decided(|_| true);
        wakers.take_woken().wake();
        assert!(!wakers.wakes());
        assert_eq!(count.0.load(Ordering::Relaxed), 3 * FEW);
    }
}
