//! The device fails under a pair. No reply leaves for a request that is not persistent. Every
//! acknowledged request is still there after the unit lost power and was restarted.

use outlive::Error;
use outlive_media::simulated::{FlushFault, Survival};
use outlive_pair::{Request, Role};

use crate::support::{Device, ask, open_session, settled, within};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_answered_after_a_flush_that_failed_until_the_unit_is_restarted() {
    for fault in [FlushFault::Fails, FlushFault::Short] {
        let (device, mut server) = Device::new(32 << 20);
        let first = server.member("pair", "a:1");
        settled(&first, Role::Primary).await;
        let second = server.member("pair", "b:2");
        settled(&second, Role::Backup).await;
        let members = [first, second];
        let session = open_session(&members).await;
        for number in 1..=5 {
            ask(&members, &Request::numbered(session, number, "add 1")).await;
        }

        device.media().fail_flushes(Some(fault));
        let unsure = Request::numbered(session, 6, "add 1");
        let outcome = within(members[0].call(unsure.clone())).await;
        assert!(
            outcome.as_ref().is_err_and(|error| error.is_retryable()),
            "{outcome:?}"
        );
        // The device works again, but does not report what it lost.
        device.media().fail_flushes(None);
        for member in &members {
            for request in [unsure.clone(), Request::plain("get")] {
                let outcome = within(member.call(request)).await;
                assert!(
                    outcome.as_ref().is_err_and(|error| error.is_retryable()),
                    "{outcome:?}"
                );
            }
        }
        let context = server.context();
        let status = move || outlive::Session::connect(&context).and_then(|session| session.status());
        match tokio::task::spawn_blocking(status).await.expect("no panic") {
            Ok(status) => assert_ne!(status.units[0].poisoned, ""),
            Err(error) => assert!(matches!(error, Error::MediaFailed { .. }), "{error}"),
        }

        server.stop();
        device.replace(device.media().survivors(Survival::None));
        server.resume();
        assert_eq!(ask(&members, &unsure).await, b"6", "{fault:?}");
        assert_eq!(ask(&members, &Request::plain("get")).await, b"6", "{fault:?}");
    }
}
