//! A backup in a real S3 server, SeaweedFS, behind a relay that is slow or cut.
//!
//! Every command gets fixed keys and a loopback endpoint, and no other variable of this process. So
//! no credential provider asks anywhere else.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::{await_log, following, shop, status};
use crate::support::site::eventually;
use crate::support::{Process, World, ends_well};

const KEYS: (&str, &str) = ("test-key", "test-secret");
const PLACE: &str = "s3://bucket/shop";
/// The relay holds each piece for this long.
const DELAY: Duration = Duration::from_millis(10);

#[test]
fn a_backup_outlasts_a_slow_store_that_goes_away_and_pages_its_listings() {
    let Some(weed) = seaweedfs() else {
        return eprintln!("SKIPPED: it takes curl, and SeaweedFS (`weed`) or micromamba to install it");
    };
    let world = World::new();
    let (_store, address) = serve(&world, &weed);
    let _server = world.serve();
    shop(&world);
    eventually(|| request(&address, "PUT", "bucket"));
    // What a killed writer has left fills the first page, so the backup's objects are on the next.
    assert!(request(&address, "PUT", "bucket/shop/data/1/0/[1-1010]"));
    let is_cut = Arc::new(AtomicBool::new(false));
    let endpoint = relay(address.clone(), Arc::clone(&is_cut));
    let outlive = |arguments: &[&str]| client(&world, &endpoint, arguments);
    // In its first 15 s, the server may stall or fail a write, even after others have succeeded.
    let first = ["backup", "shop", "--to", PLACE, "--retry-for", "45s"];
    ends_well(&mut outlive(&first), &[0]);
    assert!(!request(&address, "GET", "bucket/shop/data/1/0/999"));

    let mut follower = following(&world, outlive(&["--json"]), PLACE, "backup.log");
    is_cut.store(true, Ordering::Relaxed);
    world.ok_with_input(&["append", "shop"], b"during the outage");
    ends_well(&mut outlive(&["backup", "ls", PLACE, "--retry-for", "0"]), &[10]);
    await_log(&world, "backup.log", "keeps trying");
    eventually(|| status(&world)["backups"][0]["failure"].is_string());
    is_cut.store(false, Ordering::Relaxed);
    await_log(&world, "backup.log", "works again");
    follower.signal(Signal::TERM);
    assert_eq!(follower.wait(), 0);

    ends_well(&mut outlive(&["backup", "verify", PLACE]), &[0]);
    ends_well(&mut outlive(&["restore", PLACE, "--as", "again"]), &[0]);
    assert_eq!(
        world.ok(&["load", "again", "--updates", "--lines"]),
        b"during the outage\n"
    );
    ends_well(
        outlive(&["backup", "ls", PLACE]).env("AWS_SECRET_ACCESS_KEY", "wrong"),
        &[9],
    );
    ends_well(
        outlive(&["backup", "ls", PLACE]).env_remove("AWS_ALLOW_HTTP"),
        &[2],
    );
}

#[test]
fn a_store_that_never_answers_ends_the_command() {
    let (world, silent) = (World::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let endpoint = silent.local_addr().unwrap().to_string();
    ends_well(
        client(&world, &endpoint, &["backup", "ls", PLACE]).env("AWS_ACCESS_KEY_ID", "test-key\r"),
        &[2],
    );
    ends_well(&mut client(&world, &endpoint, &["backup", "ls", PLACE]), &[10]);
}

#[test]
fn a_stores_own_reason_is_passed_on_also_by_a_host_without_authorities() {
    let world = World::new();
    for (status, code, exit, advice) in [
        (400, "ExpiredToken", 10, "credentials"),
        (403, "RequestTimeTooSkewed", 9, "clock"),
        (404, "NoSuchBucket", 1, "bucket exists"),
        (501, "NotImplemented", 10, "conditional writes"),
        (503, "SlowDown", 10, "503"),
    ] {
        let endpoint = scripted(move |_| (status, refusal(code)));
        // Only a busy store is asked again.
        let retry_for = if status == 503 { "0" } else { "1h" };
        let mut command = client(
            &world,
            &endpoint,
            &["backup", "ls", PLACE, "--retry-for", retry_for],
        );
        let said = ends_well(command.env("SSL_CERT_FILE", "/dev/null"), &[exit]).stderr;
        assert!(
            said.contains(&format!("{code}: its reason")) && said.contains(advice),
            "{said}"
        );
        assert!(!said.contains("network") && !said.contains("secret"), "{said}");
    }
}

#[test]
fn writes_have_the_checksum_that_object_lock_needs_unless_it_is_turned_off() {
    let world = World::new();
    let _server = world.serve();
    shop(&world);
    let endpoint = scripted(|request| match request {
        _ if request.contains("list-type") => (200, "<ListBucketResult/>".to_owned()),
        _ if !request.starts_with("PUT") => (404, refusal("NoSuchKey")),
        _ if request.contains("x-amz-checksum-sha256:") => (400, refusal("WithChecksum")),
        _ => (400, refusal("WithoutChecksum")),
    });
    for (setting, code) in [("", "WithChecksum"), ("when_required", "WithoutChecksum")] {
        let mut command = client(&world, &endpoint, &["backup", "shop", "--to", PLACE]);
        let said = ends_well(command.env("AWS_REQUEST_CHECKSUM_CALCULATION", setting), &[10]).stderr;
        assert!(said.contains(code), "{said}");
    }
}

fn refusal(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>its reason</Message><Token-0>secret</Token-0></Error>")
}

/// Starts a store that takes status and body for each request from `answer`. Returns its address.
fn scripted(answer: impl Fn(&str) -> (u16, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let (status, body) = answer(&lines.take_while(|line| !line.is_empty()).collect::<String>());
            let length = body.len();
            drop(write!(
                client,
                "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            ));
            // Closing with unread bytes would reset the connection.
            drop(client.read_to_end(&mut Vec::new()));
        }
    });
    address
}

fn client(world: &World, endpoint: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_outlive"));
    command.env_clear().envs([
        ("AWS_ACCESS_KEY_ID", KEYS.0),
        ("AWS_SECRET_ACCESS_KEY", KEYS.1),
        ("AWS_ENDPOINT_URL", &format!("http://{endpoint}")),
        ("AWS_ALLOW_HTTP", "true"),
    ]);
    world.on(command, arguments)
}

/// The server's program, which is installed into the build folder if it is missing.
fn seaweedfs() -> Option<PathBuf> {
    let runs = |program: &Path, argument| Command::new(program).arg(argument).output().is_ok();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("seaweedfs");
    let find = || {
        ["weed".into(), folder.join("bin/weed")]
            .into_iter()
            .find(|it| runs(it, "version"))
    };
    runs("curl".as_ref(), "--version").then_some(())?;
    find().or_else(|| {
        let install = "120 micromamba create --yes --channel conda-forge seaweedfs=4.18 --prefix";
        Command::new("timeout")
            .args(install.split(' '))
            .arg(&folder)
            .output()
            .ok()?;
        find()
    })
}

/// Starts the server, and returns the address of its S3 port.
fn serve(world: &World, weed: &Path) -> (Process, String) {
    let credentials = json!([{"accessKey": KEYS.0, "secretKey": KEYS.1}]);
    let identities =
        json!({"identities": [{"name": "test", "credentials": credentials, "actions": ["Admin"]}]});
    fs::write(world.path("s3.json"), identities.to_string()).unwrap();
    let options = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
        -master.volumeSizeLimitMB=16 -volume.max=32 -filer.localSocket=filer.sock \
        -s3 -s3.config=s3.json -s3.localSocket=s3.sock -s3.port.iceberg=0";
    let mut command = Command::new(weed);
    command
        .args(options.split(' '))
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .current_dir(world.path(""))
        .stdout(Stdio::piped());
    let mut address = String::new();
    for part in ["master", "volume", "filer", "s3"] {
        for port in ["port.grpc", "port"] {
            address = world.kept_address();
            command.arg(format!("-{part}.{port}={}", address.rsplit_once(':').unwrap().1));
        }
    }
    let process = Process::start_logging(command, &world.path("weed.log"));
    (process, address)
}

/// Whether a request without a body succeeds.
fn request(address: &str, method: &str, path: &str) -> bool {
    let mut curl = Command::new("curl");
    curl.args("--disable --fail --noproxy * --max-time 60 --aws-sigv4 aws:amz:us-east-1:s3".split(' '))
        .args(["--user", &format!("{}:{}", KEYS.0, KEYS.1), "--request", method])
        .args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
        .arg(format!("http://{address}/{path}"));
    curl.output().unwrap().status.success()
}

/// Returns the relay's address.
fn relay(server: String, is_cut: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let forward = move |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to, is_cut) = (
            from.try_clone().unwrap(),
            to.try_clone().unwrap(),
            Arc::clone(&is_cut),
        );
        thread::spawn(move || {
            let mut piece = vec![0; 16 << 10];
            while let Ok(length @ 1..) = from.read(&mut piece) {
                thread::sleep(DELAY);
                if is_cut.load(Ordering::Relaxed) || to.write_all(&piece[..length]).is_err() {
                    break;
                }
            }
            drop(to.shutdown(Shutdown::Both));
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&server).unwrap();
            forward(&client, &server);
            forward(&server, &client);
        }
    });
    address
}
