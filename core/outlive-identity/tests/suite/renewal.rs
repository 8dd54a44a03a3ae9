//! What an authority renews, and what stays the same.

use std::time::Duration;

use outlive_identity::{Authority, Certificate, Credentials, DEFAULT_VALIDITY, IdentityError};

fn client(authority: &Authority, validity: Duration) -> Credentials {
    authority
        .issue_client(&"alice".parse().unwrap(), validity)
        .unwrap()
}

#[test]
fn a_successor_renews_with_the_same_key_and_serial_number() {
    let (old, new) = (Authority::generate().unwrap(), Authority::generate().unwrap());
    let trusted = format!("{}{}", old.certificate_pem(), new.certificate_pem());
    let alice = client(&old, DEFAULT_VALIDITY);
    assert_eq!(
        old.renew(&alice.certificate_pem, &trusted).unwrap(),
        None,
        "not due"
    );
    let renewed = new.renew(&alice.certificate_pem, &trusted).unwrap().unwrap();
    assert_eq!(
        renewed.serial,
        Certificate::from_pem(&alice.certificate_pem).unwrap().serial
    );
    let certificate_pem = renewed.certificate_pem;
    Credentials {
        certificate_pem,
        ..alice
    }
    .check()
    .unwrap();
}

#[test]
fn what_the_site_did_not_issue_to_a_client_or_server_is_not_renewed() {
    let (ours, other) = (Authority::generate().unwrap(), Authority::generate().unwrap());
    for pem in [
        client(&other, DEFAULT_VALIDITY).certificate_pem,
        ours.certificate_pem().to_owned(),
        client(&ours, Duration::from_secs(9)).certificate_pem,
    ] {
        let refused = ours.renew(&pem, ours.certificate_pem()).unwrap_err();
        assert!(matches!(refused, IdentityError::NotRenewable(_)), "{refused}");
    }
}
