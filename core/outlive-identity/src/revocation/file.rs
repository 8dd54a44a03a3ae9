//! Reads the revocation lists of one file. It may contain PEM with any text around it, DER, or
//! both.

use rustls::pki_types::CertificateRevocationListDer;

use super::list::List;
use crate::pem::{Section, sections};

/// Reads every list of the file. A file without a list is refused: accepting a half-written file as
/// empty would lift every revocation.
pub(super) fn read(bytes: &[u8]) -> Result<Vec<List>, String> {
    let (sections, behind) = sections(bytes, "X509 CRL")?;
    let mut lists = Vec::new();
    for section in &sections {
        read_der(section.before, &mut lists)?;
        lists.push(decode(section)?);
    }
    read_der(behind, &mut lists)?;
    if lists.is_empty() {
        return Err("there is no list of revoked certificates in it".to_owned());
    }
    Ok(lists)
}

fn decode(section: &Section<'_>) -> Result<List, String> {
    let der: CertificateRevocationListDer<'_> = section.decode()?;
    Ok(List::read(der.as_ref())?.0)
}

/// Reads the DER lists before, between or after the PEM sections.
fn read_der(mut bytes: &[u8], lists: &mut Vec<List>) -> Result<(), String> {
    while let Some(start) = bytes.windows(2).position(begins_der) {
        let (list, behind) = List::read(&bytes[start..])?;
        lists.push(list);
        bytes = behind;
    }
    Ok(())
}

/// Whether these two bytes begin a DER SEQUENCE of 128 bytes or more. Text never contains them: in
/// UTF-8 the second byte cannot follow an ASCII character.
fn begins_der(bytes: &[u8]) -> bool {
    bytes[0] == 0x30 && (0x81..=0x84).contains(&bytes[1])
}
