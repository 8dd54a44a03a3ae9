//! Random and nonsensical command lines.

use outlive_media::simulated::Random;

use crate::support::{World, ends_well};

/// Number of lines to try, unless `OUTLIVE_LINES` sets it. Each one starts a process.
const TRIED: u64 = 300;
/// Valid lines for commands that end by themselves.
const LINES: &[&str] = &[
    "status --retry-for 2s",
    "region create new --size 64KiB --slots 3 --max-snapshot 8KiB --owner alice --reader bob",
    "region create raw --raw --size 8192",
    "region ls --catalog",
    "region show orders --address-context --json",
    "region grant orders --reader alice",
    "region deny orders --owner bob",
    "region resize orders --size 2MiB",
    "region rm new --yes",
    "access whoami",
    "access ls",
    "access issue alice --valid 30d --output alice.json",
    "access admit bob",
    "access revoke bob --yes",
    "save orders state --level persistent --owner me",
    "save orders - --take-over",
    "append orders state --lines",
    "load orders",
    "load orders --after 3 --lines",
    "load orders --sequence 2",
    "load orders --all --into loaded",
    "log orders --json",
    "clear orders --yes",
    "takeover orders --accept-loss",
    "switchover orders",
    "scrub orders --once",
    "fsck state --repair",
];
const NUMBERS: &[&str] = &[
    "0",
    "-1",
    "1",
    "007",
    "4095",
    "4294967296",
    "9223372036854775808",
    "18446744073709551615",
    "99999999999999999999999",
    "0.1",
    "1e400",
];
const WORDS: &[&str] = &[
    "",
    " ",
    "-",
    "--",
    "=",
    "--json",
    "--yes",
    "--help",
    "*",
    "..",
    "a/b",
    "%s%n",
    "two\nlines",
    "\u{1b}[2J",
    "\u{202e}é",
    "orders",
];

/// Any combination of words and numbers must end by itself with a documented exit code, and a
/// failure must be one line.
#[test]
fn whatever_the_command_line_says_it_ends_with_a_code_and_one_line() {
    let world = World::new();
    let _serve = world.serve();
    world.ok(&["region", "create", "orders", "--size", "1MiB"]);
    world.ok_with_input(&["save", "orders"], b"state");
    let codes = documented_codes();
    // A folder of its own, so that file names in the lines lead nowhere else.
    let place = world.path("a/folder/of/its/own");
    std::fs::create_dir_all(&place).unwrap();
    std::fs::write(place.join("state"), b"one\ntwo\n").unwrap();
    let mut random = Random::new(1);
    let asked = std::env::var("OUTLIVE_LINES").ok();
    for _ in 0..asked.map_or(TRIED, |count| count.parse().unwrap()) {
        let words = strange_line(&mut random);
        println!("{words:?}");
        ends_well(world.command(&words).current_dir(&place), &codes);
    }
    assert_eq!(world.run(&["status"]).code, 0);
}

fn documented_codes() -> Vec<i32> {
    let page = include_str!("../../../../docs/reference/cli.md");
    let (_, table) = page.split_once("## Exit codes\n\n").unwrap();
    let code = |row: &str| row.split_whitespace().nth(1)?.parse().ok();
    let codes: Vec<i32> = table.lines().skip(2).map_while(code).collect();
    assert!(codes.len() > 10, "{table}");
    codes
}

fn strange_line(random: &mut Random) -> Vec<String> {
    let mut words: Vec<String> = one_of(LINES, random).split(' ').map(str::to_owned).collect();
    for _ in 0..=random.below(3) {
        let (at, other) = (index(words.len(), random), index(words.len(), random));
        match random.below(7) {
            0 if words.len() > 1 => drop(words.remove(at)),
            1 => words.insert(other, words[at].clone()),
            2 => words.swap(at, other),
            3 | 4 => words[at] = one_of(WORDS, random).to_owned(),
            _ => words[at] = with_number(&words[at], one_of(NUMBERS, random)),
        }
    }
    words
}

/// Replaces the number in the word, or appends this one.
fn with_number(word: &str, number: &str) -> String {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let begin = word.find(is_digit).unwrap_or(word.len());
    let unit = word[begin..].trim_start_matches(is_digit);
    format!("{}{number}{unit}", &word[..begin])
}

fn one_of<'a>(all: &[&'a str], random: &mut Random) -> &'a str {
    all[index(all.len(), random)]
}

fn index(len: usize, random: &mut Random) -> usize {
    random.below(len as u64) as usize
}
