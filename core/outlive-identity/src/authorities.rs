//! How clients and units follow the authorities of their manager.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};

use crate::IdentityError;
use crate::outline::Outline;

/// Bytes of a mark. Marks only tell a client to ask, so they need not resist forgery.
const MARK_BYTES: usize = 9;
/// Characters per line in a PEM text.
const PEM_LINE: usize = 64;

/// The authorities to trust once the manager has offered its own (both PEM). Generated authorities
/// come and go with the offer. Others are neither added nor dropped, only given their new dates: an
/// authority that the manager trusts for its clients must not come to vouch for servers, too.
/// Returns `known` unchanged if it has these certificates already.
///
/// # Errors
/// [`IdentityError::Unusable`].
pub fn follow_authorities(known_pem: &str, offered_pem: &str) -> Result<String, IdentityError> {
    let (known, mut all) = (Outline::all(known_pem)?, Outline::all(offered_pem)?);
    let is_among = |it: &Outline, others: &[Outline]| others.iter().any(|other| other.is_same_authority(it));
    all.retain(|it| it.has_generated_issuer() || is_among(it, &known));
    if all.is_empty() {
        return Ok(known_pem.to_owned());
    }
    let is_kept = |it: &&Outline| !it.has_generated_issuer() && !is_among(it, &all);
    let kept: Vec<_> = known.iter().filter(is_kept).cloned().collect();
    all.extend(kept);
    if all.iter().all(|it| known.contains(it)) && known.iter().all(|it| all.contains(it)) {
        return Ok(known_pem.to_owned());
    }
    Ok(all.iter().map(pem).collect())
}

/// A short text that names the authority that signs, and then all trusted generated ones.
///
/// # Errors
/// [`IdentityError::Unusable`].
#[cfg(feature = "server")]
pub fn authority_marks(signer_pem: &str, trusted_pem: &str) -> Result<String, IdentityError> {
    let mut all = Outline::all(trusted_pem)?;
    all.retain(Outline::has_generated_issuer);
    all.insert(0, Outline::first(signer_pem)?);
    Ok(all.iter().map(mark).collect::<Vec<_>>().join(","))
}

/// Adds the marks of a restored site's predecessors to its own. A client that trusts one of them
/// does not lag behind, unless the site is replacing its authority.
#[doc(hidden)]
#[must_use]
pub fn with_predecessors(marks: &str, predecessors: &str) -> String {
    format!("{marks};{predecessors}")
}

/// Whether the manager with these `marks` has other authorities than `known_pem`, or now signs with
/// another key than the one that signed `certificate_pem`. `None` if that certificate is not from
/// an authority of the site's own, so that the manager would not renew it.
#[must_use]
pub fn lags_behind(marks: &str, known_pem: &str, certificate_pem: &str) -> Option<bool> {
    compare(marks, known_pem, certificate_pem).map(|lag| lag.locks_out || lag.trusts_retired)
}

/// Whether the holder [lags behind](lags_behind) so that this step of a rotation, or the next one,
/// locks it out.
#[doc(hidden)]
#[must_use]
pub fn misses_rotation(marks: &str, known_pem: &str, certificate_pem: &str) -> bool {
    compare(marks, known_pem, certificate_pem).is_some_and(|lag| lag.locks_out)
}

/// How a standby's [marks](authority_marks) differ from those of the active manager.
#[cfg(feature = "server")]
#[doc(hidden)]
#[must_use]
pub fn marks_differ(standby: &str, active: &str) -> Option<&'static str> {
    let lacks = |one: &str, other: &str| other.split(',').any(|mark| !one.split(',').any(|it| it == mark));
    if lacks(standby, active) {
        Some("its authority.pem lacks an authority that the active manager has")
    } else if standby.split(',').next() != active.split(',').next() {
        Some("it has another authority.key.pem than the active manager")
    } else {
        lacks(active, standby).then_some("its authority.pem has an authority that the active manager lacks")
    }
}

struct Lag {
    locks_out: bool,
    trusts_retired: bool,
}

fn compare(marks: &str, known_pem: &str, certificate_pem: &str) -> Option<Lag> {
    let (known, certificate) = (
        Outline::all(known_pem).ok()?,
        Outline::first(certificate_pem).ok()?,
    );
    let (marks, predecessors) = marks.split_once(';').unwrap_or((marks, ""));
    let offered: Vec<_> = marks.split(',').collect();
    let is_linked = offered.iter().all(|it| *it == offered[0])
        && known
            .iter()
            .any(|it| predecessors.split(',').any(|former| former == mark(it)));
    let is_issuer = |it: &&Outline| it.subject == certificate.issuer;
    let is_current = known.iter().filter(is_issuer).any(|it| mark(it) == offered[0]);
    let lacks = |offered: &&str| !known.iter().any(|it| mark(it) == *offered);
    let is_retired = |it: &Outline| it.has_generated_issuer() && !offered.contains(&mark(it).as_str());
    let lag = Lag {
        locks_out: !is_linked && (!is_current || offered.iter().any(lacks)),
        trusts_retired: !is_linked && known.iter().any(is_retired),
    };
    (is_current || certificate.has_generated_issuer()).then_some(lag)
}

/// The trusted authorities with `renewed` in the place of its earlier certificate.
#[cfg(feature = "server")]
pub(crate) fn with_renewed(trusted_pem: &str, renewed_pem: &str) -> Result<String, IdentityError> {
    let renewed = Outline::first(renewed_pem)?;
    let current = |it: &Outline| {
        pem(if it.is_same_authority(&renewed) {
            &renewed
        } else {
            it
        })
    };
    Ok(Outline::all(trusted_pem)?.iter().map(current).collect())
}

pub(crate) fn mark(authority: &Outline) -> String {
    let hash = digest(&SHA256, &[&authority.subject[..], &authority.key].concat());
    URL_SAFE_NO_PAD.encode(&hash.as_ref()[..MARK_BYTES])
}

pub(crate) fn pem(certificate: &Outline) -> String {
    pem_of(&certificate.der)
}

/// The PEM text of a certificate in DER.
pub(crate) fn pem_of(der: &[u8]) -> String {
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in der.chunks(PEM_LINE / 4 * 3) {
        STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    text + "-----END CERTIFICATE-----\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authority, DEFAULT_VALIDITY};

    const OPERATORS: &str = include_str!("../tests/lists/authority.pem");

    #[test]
    fn a_client_follows_each_step_of_a_rotation_and_keeps_what_its_operator_added() {
        let (old, new) = (Authority::generate().unwrap(), Authority::generate().unwrap());
        let both = format!("{}{}", old.certificate_pem(), new.certificate_pem());
        let issued = old.issue_client(&"a".parse().unwrap(), DEFAULT_VALIDITY);
        let mut certificate = issued.unwrap().certificate_pem;
        let mut known = format!("{}{OPERATORS}", old.certificate_pem());
        for (signer, offered) in [(&old, &*both), (&new, &both), (&new, new.certificate_pem())] {
            let marks = authority_marks(signer.certificate_pem(), offered).unwrap();
            assert_eq!(lags_behind(&marks, &known, &certificate), Some(true));
            if let Some(renewed) = signer.renew(&certificate, offered).unwrap() {
                certificate = renewed.certificate_pem;
            }
            known = follow_authorities(&known, offered).unwrap();
            assert_eq!(lags_behind(&marks, &known, &certificate), Some(false));
            assert_eq!(lags_behind(&marks, &known, OPERATORS), None);
        }
        let expected = format!("{}{OPERATORS}", new.certificate_pem());
        assert_eq!(Outline::all(&known).unwrap(), Outline::all(&expected).unwrap());
    }

    #[test]
    fn a_client_of_a_predecessor_lags_only_during_a_rotation() {
        let [lost, site, next] = [(); 3].map(|()| Authority::generate().unwrap());
        let client = lost
            .issue_client(&"a".parse().unwrap(), DEFAULT_VALIDITY)
            .unwrap();
        let (known, signer) = (lost.certificate_pem(), site.certificate_pem());
        for (added, lags) in [("", false), (next.certificate_pem(), true)] {
            let marks = authority_marks(signer, &format!("{signer}{added}")).unwrap();
            let marks = with_predecessors(&marks, &mark(&Outline::first(known).unwrap()));
            assert_eq!(lags_behind(&marks, known, &client.certificate_pem), Some(lags));
        }
    }

    #[test]
    fn an_authority_that_the_operator_added_at_the_manager_stays_there() {
        let site = Authority::generate().unwrap();
        let (known, offered) = (
            site.certificate_pem(),
            format!("{}{OPERATORS}", site.certificate_pem()),
        );
        assert_eq!(follow_authorities(known, &offered).unwrap(), known);
        assert_eq!(follow_authorities(known, OPERATORS).unwrap(), known);
        let issued = site
            .issue_client(&"a".parse().unwrap(), DEFAULT_VALIDITY)
            .unwrap();
        let marks = authority_marks(known, &offered).unwrap();
        assert_eq!(lags_behind(&marks, known, &issued.certificate_pem), Some(false));
    }
}
