//! The proofs of the handshake: pure functions without a socket or a clock.
//!
//! Initiator and target share a ticket's secret. Each proves that it knows the secret without
//! sending it: it sends a keyed hash (HMAC-SHA-256) over everything that identifies this handshake.
//! Each part of the hashed data prevents one attack:
//!
//! - A label per role: one side's proof cannot serve as the other's.
//! - Two nonces, the connection's number and the incarnation: a proof cannot be replayed in another
//!   handshake.
//! - The ticket's terms: two sides with different terms do not accept each other.
//! - The channel binding: a man in the middle of an encrypted connection cannot forward proofs.
//!
//! The proofs do not protect the data that follows. Without TLS, an attacker who can change packets
//! can also change operations.

use ring::hmac;

use crate::{ConnectionId, Rights, Ticket};

/// Bytes of a nonce, of a proof and of a channel binding.
pub const PROOF_BYTES: usize = 32;

/// Random bytes that a side uses in one handshake only.
pub type Nonce = [u8; PROOF_BYTES];

/// Binds a handshake to the encrypted connection it runs over: keying material that TLS exports.
/// Zero without encryption.
pub type ChannelBinding = [u8; PROOF_BYTES];

/// A keyed hash.
pub type Proof = [u8; PROOF_BYTES];

/// The binding of a connection without encryption.
pub const UNBOUND: ChannelBinding = [0; PROOF_BYTES];

const UNIT_LABEL: [u8; 16] = *b"outlive unit    ";
const CLIENT_LABEL: [u8; 16] = *b"outlive client  ";
const ADAPTER_LABEL: [u8; 16] = *b"outlive adapter ";
const REPLY_LABEL: [u8; 16] = *b"outlive reply   ";

/// The values that identify one handshake. Both sides keep them, so that the connection can redeem
/// another ticket later.
#[derive(Clone, Copy, Debug)]
pub struct Handshake {
    /// Version of the data protocol.
    pub version: u16,
    /// The initiator's nonce.
    pub client_nonce: Nonce,
    /// The target's nonce.
    pub unit_nonce: Nonce,
    /// The connection's number at the target.
    pub connection: ConnectionId,
    /// The keying material that TLS exports for this connection.
    pub binding: ChannelBinding,
}

impl Handshake {
    /// Everything that the proofs for `ticket` cover.
    pub fn about(self, ticket: &Ticket) -> Transcript<'_> {
        Transcript {
            ticket,
            handshake: self,
        }
    }
}

/// The data that a ticket's proofs cover, as one side sees it.
#[derive(Clone, Debug)]
pub struct Transcript<'a> {
    /// The ticket: id, terms, and the secret that keys the hashes.
    pub ticket: &'a Ticket,
    /// The handshake of the connection that redeems the ticket.
    pub handshake: Handshake,
}

impl Transcript<'_> {
    /// The target's proof, which it sends before the initiator proves anything.
    pub fn unit_proof(&self) -> Proof {
        self.hash(UNIT_LABEL, &[])
    }

    /// The initiator's proof.
    pub fn client_proof(&self) -> Proof {
        self.hash(CLIENT_LABEL, &[])
    }

    /// The proof that the initiator's adapter sends when it connects for this connection. It is
    /// sent only once, so an eavesdropper cannot have seen it before.
    pub fn adapter_proof(&self) -> Proof {
        self.hash(ADAPTER_LABEL, &[])
    }

    /// The seal of the target's last handshake message, over its head and body.
    pub fn reply_proof(&self, parts: [&[u8]; 2]) -> Proof {
        self.hash(REPLY_LABEL, &parts)
    }

    /// Whether the target knows the secret and has the same terms. Compares in constant time, as do
    /// the two functions below.
    pub fn accepts_unit(&self, proof: &Proof) -> bool {
        self.verifies(UNIT_LABEL, &[], proof)
    }

    /// Whether the initiator knows the secret and has the same terms.
    pub fn accepts_client(&self, proof: &Proof) -> bool {
        self.verifies(CLIENT_LABEL, &[], proof)
    }

    /// Whether the target's last message is authentic and complete.
    pub fn accepts_reply(&self, parts: [&[u8]; 2], proof: &Proof) -> bool {
        self.verifies(REPLY_LABEL, &parts, proof)
    }

    fn hash(&self, label: [u8; 16], parts: &[&[u8]]) -> Proof {
        let keyed = hmac::sign(&self.key(), &self.covered(label, parts));
        let mut proof = Proof::default();
        proof.copy_from_slice(keyed.as_ref());
        proof
    }

    fn verifies(&self, label: [u8; 16], parts: &[&[u8]], proof: &Proof) -> bool {
        hmac::verify(&self.key(), &self.covered(label, parts), proof).is_ok()
    }

    fn key(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.ticket.secret.as_bytes())
    }

    /// Every field has a fixed length, except the identity, which follows its length. Two different
    /// transcripts therefore never hash the same bytes.
    fn covered(&self, label: [u8; 16], parts: &[&[u8]]) -> Vec<u8> {
        let Ticket { id, terms, .. } = self.ticket;
        let handshake = &self.handshake;
        let rights = match terms.rights {
            Rights::Read => 1u8,
            Rights::ReadWrite => 2,
        };
        let fields: [&[u8]; 13] = [
            &label,
            &handshake.version.to_le_bytes(),
            &id.0,
            &handshake.client_nonce,
            &handshake.unit_nonce,
            &handshake.connection.0.to_le_bytes(),
            &terms.incarnation.to_le_bytes(),
            &terms.region.0,
            &terms.generation.to_le_bytes(),
            &[rights],
            &(terms.identity.len() as u64).to_le_bytes(),
            terms.identity.as_bytes(),
            &handshake.binding,
        ];
        [fields.concat(), parts.concat()].concat()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{RegionId, Terms, TicketId, TicketSecret};

    fn ticket() -> Ticket {
        Ticket {
            id: TicketId([0x11; 16]),
            secret: TicketSecret::new([0x22; 32]),
            terms: Terms {
                identity: "shop/primary".into(),
                region: RegionId([0x33; 16]),
                generation: 0x44,
                rights: Rights::ReadWrite,
                incarnation: 0x55,
            },
        }
    }

    fn transcript(ticket: &Ticket) -> Transcript<'_> {
        let handshake = Handshake {
            version: 2,
            client_nonce: [0x66; 32],
            unit_nonce: [0x77; 32],
            connection: ConnectionId(0x88),
            binding: UNBOUND,
        };
        handshake.about(ticket)
    }

    fn hex(proof: Proof) -> String {
        proof.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Expected values were computed independently, with Python's `hmac` over the bytes that
    /// `docs/internals/protocol.md` lists.
    #[test]
    fn proofs_are_what_the_protocol_says() {
        let ticket = ticket();
        let transcript = transcript(&ticket);
        assert_eq!(
            hex(transcript.unit_proof()),
            "022e2186b3f4392c6d7af6522ae76e8391d27f3a855bf6c176b1f1aa3067016f"
        );
        assert_eq!(
            hex(transcript.client_proof()),
            "548fc80339886b06c96fabdbe5b7628f91c1832f1fc860aa85baec38f42bfba2"
        );
        assert_eq!(
            hex(transcript.reply_proof([b"head", b"body"])),
            "1f5272cf231c067c8bd4af3ddeb9ae22944b525d4e58d1fd9600a920929d208d"
        );
    }

    #[test]
    fn one_role_does_not_serve_as_another() {
        let ticket = ticket();
        let transcript = transcript(&ticket);
        let (unit, client) = (transcript.unit_proof(), transcript.client_proof());
        let reply = transcript.reply_proof([b"", b""]);
        assert!(transcript.accepts_unit(&unit) && transcript.accepts_client(&client));
        assert!(!transcript.accepts_client(&unit) && !transcript.accepts_unit(&client));
        assert!(!transcript.accepts_client(&reply) && !transcript.accepts_unit(&reply));
        assert!(transcript.accepts_reply([b"head", b"body"], &transcript.reply_proof([b"head", b"body"])));
        assert!(!transcript.accepts_reply([b"head", b"bodY"], &transcript.reply_proof([b"head", b"body"])));
    }

    /// Changes the field that `which` names to a value that certainly differs.
    fn changed(which: usize, by: u8) -> [Proof; 3] {
        let mut other = ticket();
        let (at, flip) = (usize::from(by % 16), by | 1);
        match which {
            0 => other.id.0[at] ^= flip,
            1 => other.terms.identity.push(char::from(b'a' + by % 26)),
            2 => other.terms.identity.truncate(at.min(11)),
            3 => other.terms.region.0[at] ^= flip,
            4 => other.terms.generation ^= u64::from(flip),
            5 => other.terms.rights = Rights::Read,
            6 => other.terms.incarnation ^= u64::from(flip),
            7 => {
                let mut secret = *other.secret.as_bytes();
                secret[at * 2] ^= flip;
                other.secret = TicketSecret::new(secret);
            }
            _ => {}
        }
        let mut transcript = transcript(&other);
        let handshake = &mut transcript.handshake;
        match which {
            8 => handshake.version ^= u16::from(flip),
            9 => handshake.client_nonce[at * 2] ^= flip,
            10 => handshake.unit_nonce[at * 2] ^= flip,
            11 => handshake.connection.0 ^= u64::from(flip),
            12 => handshake.binding[at * 2] ^= flip,
            _ => {}
        }
        [
            transcript.unit_proof(),
            transcript.client_proof(),
            transcript.reply_proof([b"head", b"body"]),
        ]
    }

    proptest! {
        #[test]
        fn each_field_changes_each_proof(which in 0..13usize, by in any::<u8>()) {
            let ticket = ticket();
            let right = transcript(&ticket);
            let [unit, client, reply] = changed(which, by);
            prop_assert!(!right.accepts_unit(&unit), "field {}", which);
            prop_assert!(!right.accepts_client(&client), "field {}", which);
            prop_assert!(!right.accepts_reply([b"head", b"body"], &reply), "field {}", which);
        }

        /// Bytes after the identity cannot be mistaken for a part of it.
        #[test]
        fn identities_of_different_lengths_do_not_collide(
            identity in "[a-z]{0,40}", more in prop::collection::vec(0..128u8, 1..40), binding in any::<[u8; 32]>(),
        ) {
            let mut ticket = ticket();
            ticket.terms.identity = identity;
            let mut short = transcript(&ticket);
            short.handshake.binding = binding;
            let proof = short.client_proof();
            let mut longer = ticket.clone();
            longer.terms.identity.extend(more.iter().copied().map(char::from));
            // The two contain the same bytes, up to the length of the shorter one.
            let mut side_by_side = more.clone();
            side_by_side.extend(binding);
            for bytes in [&binding[..], &side_by_side[..32]] {
                let mut other = transcript(&longer);
                other.handshake.binding.copy_from_slice(bytes);
                prop_assert!(!other.accepts_client(&proof));
            }
        }
    }

    #[test]
    fn without_a_change_the_proofs_are_the_same() {
        let ticket = ticket();
        let right = transcript(&ticket);
        let [unit, client, reply] = changed(99, 1);
        assert!(right.accepts_unit(&unit) && right.accepts_client(&client));
        assert!(right.accepts_reply([b"head", b"body"], &reply));
    }
}
