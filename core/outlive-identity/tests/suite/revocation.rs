//! Which of several certificate revocation lists apply, and to which certificates.

use std::path::Path;

use outlive_identity::{Credentials, ServerTls};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams,
    SerialNumber,
};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

use crate::support::{PATIENCE, Server, client_tls};

const NAME: &str = "Hospital Authority";

/// An authority as openssl creates it: serial numbers start at 1, and the name does not depend on
/// the key.
struct Ca {
    issuer: Issuer<'static, KeyPair>,
    /// Its certificate and the other intermediate ones; empty for a root authority.
    chain: String,
    authority: String,
}

impl Ca {
    fn new(name: &str) -> Self {
        Self::with(name, KeyPair::generate().unwrap())
    }

    fn with(name: &str, key: KeyPair) -> Self {
        let params = Self::params(name);
        let authority = params.self_signed(&key).unwrap().pem();
        Self {
            issuer: Issuer::new(params, key),
            chain: String::new(),
            authority,
        }
    }

    /// An intermediate authority. Clients present its certificate with theirs.
    fn below(&self, name: &str, serial: u64) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = Self::params(name);
        params.serial_number = Some(serial.into());
        let signed = params.signed_by(&key, &self.issuer).unwrap();
        Self {
            issuer: Issuer::new(params, key),
            chain: signed.pem() + &self.chain,
            authority: self.authority.clone(),
        }
    }

    fn params(name: &str) -> CertificateParams {
        let mut params = Self::named(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    fn named(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    fn issue(&self, name: &str, serial: u64) -> Credentials {
        let key = KeyPair::generate().unwrap();
        let mut params = Self::named(name);
        params.serial_number = Some(serial.into());
        params.use_authority_key_identifier_extension = true;
        let (usage, hosts) = match name {
            "server" => (ExtendedKeyUsagePurpose::ServerAuth, vec!["127.0.0.1".to_owned()]),
            _ => (ExtendedKeyUsagePurpose::ClientAuth, Vec::new()),
        };
        params.extended_key_usages = vec![usage];
        params.subject_alt_names = CertificateParams::new(hosts).unwrap().subject_alt_names;
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        Credentials {
            certificate_pem: certificate.pem() + &self.chain,
            key_pem: key.serialize_pem().into(),
        }
    }

    /// Its revocation list with this number, published in this year.
    fn list(&self, number: u64, year: i32, revoked: &[u64]) -> String {
        let revoked = revoked.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(year, 1, 1),
            // Long outdated, but it still applies.
            next_update: rcgen::date_time_ymd(year, 2, 1),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

/// A server with an external authority, and the files that decide which clients it accepts.
struct Scene {
    folder: TempDir,
    tls: ServerTls,
    server: Server,
    roots: String,
}

fn from_files(folder: &Path) -> ServerTls {
    let at = |name: &str| folder.join(name);
    let tls = ServerTls::from_files(
        at("authority.pem"),
        at("revoked.pem"),
        at("server.pem"),
        at("server.key.pem"),
    );
    tls.unwrap()
}

impl Scene {
    async fn new(authorities: &[&Ca], lists: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let shown = authorities[0].issue("server", 1);
        let roots: String = authorities.iter().map(|one| one.authority.as_str()).collect();
        let at = |name: &str| folder.path().join(name);
        for (name, text) in [
            ("authority.pem", roots.as_str()),
            ("revoked.pem", lists),
            ("server.pem", &shown.certificate_pem),
            ("server.key.pem", &shown.key_pem),
        ] {
            std::fs::write(at(name), text).unwrap();
            let owner_only = std::os::unix::fs::PermissionsExt::from_mode(0o600);
            std::fs::set_permissions(at(name), owner_only).unwrap();
        }
        let tls = from_files(folder.path());
        Self {
            server: Server::start(tls.clone()).await,
            folder,
            tls,
            roots,
        }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    async fn restart(&mut self) {
        self.tls = from_files(self.path());
        self.server = Server::start(self.tls.clone()).await;
    }

    fn replace(&self, name: &str, text: &str) {
        std::fs::write(self.path().join(name), text).unwrap();
        self.tls.reload().unwrap();
    }

    /// Whether each client is accepted. Panics if a client is rejected for any reason but a revoked
    /// certificate.
    async fn let_in<const N: usize>(&self, clients: [&Credentials; N]) -> [bool; N] {
        let mut all = [false; N];
        for (client, is_in) in clients.into_iter().zip(&mut all) {
            *is_in = match self.server.connect(client_tls(&self.roots, client)).await {
                Ok(_) => true,
                Err(error) if error.to_string().contains("it was revoked") => false,
                Err(error) => panic!("{error}"),
            };
        }
        all
    }
}

#[tokio::test]
async fn the_newest_of_an_authoritys_lists_decides_wherever_it_stands() {
    let ca = Ca::new(NAME);
    let (alice, bob) = (ca.issue("alice", 2), ca.issue("bob", 3));
    let older = ca.list(9, 2021, &[2]);
    let scene = Scene::new(&[&ca], &older).await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [false, true]);
    let mut of_bob = scene
        .server
        .connect(client_tls(&scene.roots, &bob))
        .await
        .unwrap();

    // 10 is newer than 9: numbers are compared by value, not as text.
    let newer = ca.list(10, 2021, &[3]);
    scene.replace("revoked.pem", &(older.clone() + &newer));
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, false]);
    let ended = tokio::time::timeout(PATIENCE, of_bob.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the connection outlives the revocation");

    scene.replace("revoked.pem", &(newer + &older));
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, false]);
}

#[tokio::test]
async fn of_lists_with_one_number_the_later_decides_and_equal_ones_all_count() {
    let ca = Ca::new(NAME);
    let (alice, bob) = (ca.issue("alice", 2), ca.issue("bob", 3));
    let equal = ca.list(5, 2021, &[2]) + &ca.list(5, 2021, &[3]);
    let scene = Scene::new(&[&ca], &equal).await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [false, false]);
    scene.replace("revoked.pem", &(equal + &ca.list(5, 2022, &[3])));
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, false]);
    // An authority that restarted its numbering: one list is newer by date, the other by number.
    let newer = ca.list(1, 2023, &[2]) + &ca.list(5, 2022, &[3]);
    scene.replace("revoked.pem", &newer);
    assert_eq!(scene.let_in([&alice, &bob]).await, [false, false]);
}

#[tokio::test]
async fn a_list_of_a_renewed_authority_that_is_not_trusted_yet_changes_nothing() {
    let (ca, renewed) = (Ca::new(NAME), Ca::new(NAME));
    let (alice, bob) = (ca.issue("alice", 2), ca.issue("bob", 3));
    let scene = Scene::new(&[&ca], &ca.list(5, 2021, &[2])).await;
    let foreign = renewed.list(6, 2022, &[3]);
    // The foreign list alone, before the trusted one, and after it.
    for file in [
        foreign.clone(),
        foreign.clone() + &ca.list(5, 2021, &[2]),
        ca.list(5, 2021, &[2]) + &foreign,
    ] {
        scene.replace("revoked.pem", &file);
        assert_eq!(scene.let_in([&alice, &bob]).await, [false, true]);
    }
    // The list applies as soon as its authority is trusted, and only to certificates of that
    // authority.
    let carol = renewed.issue("carol", 3);
    scene.replace("authority.pem", &(ca.authority.clone() + &renewed.authority));
    assert_eq!(scene.let_in([&alice, &bob, &carol]).await, [false, true, false]);

    // The same at a server's start.
    let scene = Scene::new(&[&ca], &foreign).await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, true]);
}

#[tokio::test]
async fn two_trusted_authorities_of_one_name_revoke_their_own_certificates_alone() {
    let (one, other) = (Ca::new(NAME), Ca::new(NAME));
    let lists = one.list(5, 2021, &[2]) + &other.list(6, 2022, &[3]);
    let scene = Scene::new(&[&one, &other], &lists).await;
    let of_one = (one.issue("a", 2), one.issue("b", 3));
    let of_other = (other.issue("c", 2), other.issue("d", 3));
    let all = [&of_one.0, &of_one.1, &of_other.0, &of_other.1];
    assert_eq!(scene.let_in(all).await, [false, true, true, false]);

    // A file with only one authority's list does not lift the revocations of the other.
    scene.replace("revoked.pem", &one.list(7, 2023, &[2, 3]));
    assert_eq!(scene.let_in(all).await, [false, false, true, false]);
    // The lists of an authority that is no longer trusted are dropped. Those of the other still
    // apply.
    scene.replace("authority.pem", &one.authority);
    assert_eq!(scene.let_in([all[0], all[1]]).await, [false, false]);
}

#[tokio::test]
async fn an_authority_renewed_with_its_key_revokes_what_it_signed_before() {
    let before = Ca::new(NAME);
    let key = || KeyPair::from_pem(&before.issuer.key().serialize_pem()).unwrap();
    let alice = before.issue("alice", 2);
    for name in [NAME, "Hospital Authority 2026"] {
        let renewed = Ca::with(name, key());
        let bob = renewed.issue("bob", 3);
        let lists = before.list(5, 2021, &[]) + &renewed.list(6, 2022, &[2]);
        let scene = Scene::new(&[&before, &renewed], &lists).await;
        assert_eq!(scene.let_in([&alice, &bob]).await, [false, true], "{name}");
    }
}

#[tokio::test]
async fn an_older_list_in_the_place_of_the_one_in_force_lifts_nothing() {
    let ca = Ca::new(NAME);
    let (alice, bob) = (ca.issue("alice", 2), ca.issue("bob", 3));
    let scene = Scene::new(&[&ca], &ca.list(6, 2022, &[2])).await;
    scene.replace("revoked.pem", &ca.list(5, 2021, &[]));
    assert_eq!(scene.let_in([&alice, &bob]).await, [false, true]);
    scene.replace("revoked.pem", &ca.list(7, 2022, &[3]));
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, false]);
}

#[tokio::test]
async fn a_restart_lifts_nothing_that_the_file_has_no_word_on() {
    let (ca, renewed) = (Ca::new(NAME), Ca::new(NAME));
    let (alice, bob) = (ca.issue("alice", 2), ca.issue("bob", 3));
    let mut scene = Scene::new(&[&ca, &renewed], &ca.list(6, 2022, &[2])).await;
    // The renewed authority's list replaces the other's before each of two restarts.
    for file in [renewed.list(7, 2023, &[]), renewed.list(8, 2023, &[])] {
        std::fs::write(scene.path().join("revoked.pem"), file).unwrap();
        scene.restart().await;
        assert_eq!(scene.let_in([&alice, &bob]).await, [false, true]);
    }
    // An older list of the same authority applies after a restart. So does the removal of the file.
    std::fs::write(scene.path().join("revoked.pem"), ca.list(5, 2021, &[3])).unwrap();
    scene.restart().await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, false]);
    std::fs::remove_file(scene.path().join("revoked.pem")).unwrap();
    scene.restart().await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, true]);
    std::fs::write(scene.path().join("revoked.pem"), renewed.list(9, 2023, &[])).unwrap();
    scene.restart().await;
    assert_eq!(scene.let_in([&alice, &bob]).await, [true, true]);
}

#[tokio::test]
async fn an_authority_in_between_revokes_and_is_revoked() {
    let top = Ca::new(NAME);
    let (ward, lab) = (top.below("Ward", 2), top.below("Lab", 3));
    let (alice, bob) = (ward.issue("alice", 2), ward.issue("bob", 3));
    let carol = lab.issue("carol", 2);
    let scene = Scene::new(&[&top], &ward.list(1, 2021, &[3])).await;
    assert_eq!(scene.let_in([&alice, &bob, &carol]).await, [true, false, true]);
    scene.replace("revoked.pem", &top.list(1, 2021, &[3]));
    // The intermediate authority's list also stays in effect.
    assert_eq!(scene.let_in([&alice, &bob, &carol]).await, [true, false, false]);
}
