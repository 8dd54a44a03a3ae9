//! Encodes the few DER values of signing requests and tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::Name;

pub(crate) const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
pub(crate) const OBJECT_ID: u8 = 0x06;
const UTF8: u8 = 0x0c;
pub(crate) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
const ECDSA_WITH_SHA256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];

/// Characters per line in a PEM text.
const PEM_LINE: usize = 64;

/// A subject that has only a common name.
pub(crate) fn subject(name: &Name) -> Vec<u8> {
    let common_name = [
        der(OBJECT_ID, &[COMMON_NAME]),
        der(UTF8, &[name.as_str().as_bytes()]),
    ];
    der(
        SEQUENCE,
        &[&der(SET, &[&der(SEQUENCE, &[&common_name.concat()])])],
    )
}

/// A public key on P-256, given as an uncompressed point.
pub(crate) fn p256_key(point: &[u8]) -> Vec<u8> {
    let kind = [der(OBJECT_ID, &[EC_PUBLIC_KEY]), der(OBJECT_ID, &[P256])].concat();
    der(SEQUENCE, &[&der(SEQUENCE, &[&kind]), &bits(point)])
}

/// The algorithm of all signatures here.
pub(crate) fn algorithm() -> Vec<u8> {
    der(SEQUENCE, &[&der(OBJECT_ID, &[ECDSA_WITH_SHA256])])
}

/// A request or certificate: its content, and the signature of that.
pub(crate) fn signed(content: &[u8], signature: &[u8]) -> Vec<u8> {
    der(SEQUENCE, &[content, &algorithm(), &bits(signature)])
}

/// Encodes one DER value.
pub(crate) fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let len = content.len().to_be_bytes();
    let len = &len[len.iter().take_while(|byte| **byte == 0).count()..];
    let mut value = vec![tag];
    // Long form: from 128 bytes on, the number of length bytes precedes the length.
    if content.len() >= 0x80 {
        value.push(0x80 | u8::try_from(len.len()).expect("an usize has 8 bytes"));
    }
    value.extend(if len.is_empty() { &[0] } else { len });
    value.extend(content);
    value
}

/// Encodes whole bytes as a bit string, with no unused bits in the last byte.
pub(crate) fn bits(bytes: &[u8]) -> Vec<u8> {
    der(BIT_STRING, &[&[0], bytes])
}

pub(crate) fn key_pem(pkcs8: &[u8]) -> Zeroizing<String> {
    let text = Zeroizing::new(STANDARD.encode(pkcs8));
    // Allocate the whole buffer up front: growing it would leave copies of the key that are not
    // wiped.
    let mut pem = Zeroizing::new(String::with_capacity(2 * text.len() + PEM_LINE));
    pem.push_str("-----BEGIN PRIVATE KEY-----\n");
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let (line, behind) = rest.split_at(rest.len().min(PEM_LINE));
        pem.push_str(line);
        pem.push('\n');
        rest = behind;
    }
    pem.push_str("-----END PRIVATE KEY-----\n");
    pem
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_have_long_lengths() {
        assert_eq!(der(UTF8, &[]), [UTF8, 0]);
        assert_eq!(der(UTF8, &[&[7; 127]])[..3], [UTF8, 127, 7]);
        assert_eq!(der(UTF8, &[&[7; 128]])[..4], [UTF8, 0x81, 128, 7]);
        assert_eq!(der(UTF8, &[&[7; 300]])[..5], [UTF8, 0x82, 1, 44, 7]);
    }
}
