//! Finds the sections of a PEM file, even if they do not begin on a new line.
//!
//! Files grow by `cat new >> old`. A section may therefore begin in the middle of a line: after a
//! byte-order mark, after spaces, or after a section whose file had no final newline. A line-based
//! parser would skip it silently.

use rustls::pki_types::pem::PemObject;

/// A section with its BEGIN and END marks, and the bytes between the previous section and this one.
pub(crate) struct Section<'a> {
    #[cfg_attr(
        not(feature = "server"),
        allow(dead_code, reason = "only lists of revoked certificates lie there")
    )]
    pub(crate) before: &'a [u8],
    pub(crate) text: &'a [u8],
}

/// Finds the sections of one kind ("CERTIFICATE"). Also returns the bytes after the last one.
pub(crate) fn sections<'a>(text: &'a [u8], kind: &str) -> Result<(Vec<Section<'a>>, &'a [u8]), String> {
    let begin = format!("-----BEGIN {kind}-----");
    let end = format!("-----END {kind}-----");
    let mut sections = Vec::new();
    let mut rest = text;
    while let Some(start) = find(rest, begin.as_bytes()) {
        let (before, section) = rest.split_at(start);
        let inside = &section[begin.len()..];
        let len = find(inside, end.as_bytes()).filter(|len| find(&inside[..*len], b"-----BEGIN").is_none());
        let Some(len) = len else {
            return Err(format!("it was cut off: a section has no line \"{end}\""));
        };
        let (text, behind) = section.split_at(begin.len() + len + end.len());
        sections.push(Section { before, text });
        rest = behind;
    }
    Ok((sections, rest))
}

impl Section<'_> {
    /// Decodes the section.
    pub(crate) fn decode<T: PemObject>(&self) -> Result<T, String> {
        T::from_pem_slice(self.text).map_err(|error| error.to_string())
    }
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;

    use super::*;

    const ONE: &str = "-----BEGIN CERTIFICATE-----\nAAEC\n-----END CERTIFICATE-----";

    fn decoded(text: &str) -> Result<Vec<Vec<u8>>, String> {
        let (sections, _) = sections(text.as_bytes(), "CERTIFICATE")?;
        let decode = |section: &Section<'_>| section.decode::<CertificateDer<'_>>();
        let all = sections.iter().map(decode);
        all.map(|one| one.map(|der| der.to_vec())).collect()
    }

    #[test]
    fn sections_are_found_wherever_they_begin() {
        let other = ONE.replace("AAEC", "AwQF");
        let both = vec![vec![0, 1, 2], vec![3, 4, 5]];
        for text in [
            format!("{ONE}\n{other}\n"),
            format!("{ONE}{other}"),
            format!("\u{feff}{ONE}\nthe second:\n  {other}"),
            format!("{ONE}\n{other}\n").replace('\n', "\r\n"),
            format!("-----BEGIN X509 CRL-----\nAAEC\n-----END X509 CRL-----{ONE}\n{other}\n"),
        ] {
            assert_eq!(decoded(&text), Ok(both.clone()), "{text}");
        }
        assert_eq!(decoded("nothing"), Ok(Vec::new()));
    }

    #[test]
    fn what_was_cut_off_is_not_skipped() {
        let cut = &ONE[..40];
        for text in [cut.to_owned(), format!("{ONE}\n{cut}"), format!("{cut}\n{ONE}")] {
            assert!(decoded(&text).unwrap_err().contains("cut off"), "{text}");
        }
    }
}
