//! Whether the driver must be woken for work that another thread will probably do.
//!
//! A future that leads is usually polled again, and a save is usually waited for. The driver must
//! step in where they are not, but to wake it each time would take a processor from the unit. So it
//! is woken once, and then *watches*: it checks for work at short intervals, for as long as such
//! work begins.

/// See the module.
#[derive(Debug, Default)]
pub(in crate::primary) struct Watch {
    /// Work has begun since the driver last checked.
    is_asked: bool,
    is_kept: bool,
}

impl Watch {
    /// Asks the driver to check soon. Returns whether it must be woken for that.
    #[must_use]
    pub(in crate::primary) fn ask(&mut self) -> bool {
        self.is_asked = true;
        !std::mem::replace(&mut self.is_kept, true)
    }

    /// For the driver, before it sleeps: whether it must check again soon.
    pub(in crate::primary) fn renew(&mut self, work_goes_on: bool) -> bool {
        self.is_kept = std::mem::take(&mut self.is_asked) || work_goes_on;
        self.is_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_driver_is_woken_only_if_it_has_stopped_looking() {
        let mut watch = Watch::default();
        assert!(watch.ask());
        assert!(!watch.ask());
        assert!(watch.renew(false), "it was asked");
        assert!(watch.renew(true));
        assert!(!watch.ask());
        assert!(watch.renew(false));
        assert!(!watch.renew(false), "an idle primary sleeps until its heartbeat");
        assert!(watch.ask());
    }
}
