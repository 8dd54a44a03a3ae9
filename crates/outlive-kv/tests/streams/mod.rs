//! Random stream commands. Their replies depend on the time only in the times that they report.

use proptest::prelude::*;

/// Commands that make a stream of up to `most` entries of mixed sizes, with a group.
pub(crate) fn filling(most: usize) -> impl Strategy<Value = Vec<Vec<String>>> {
    let add = |n: usize| {
        let (name, value) = (n / 7 % 3, "v".repeat(if n % 61 == 60 { 3000 } else { n % 5 }));
        words(&format!("XADD s {}-* f{name} {value}", n / 8))
    };
    (0..most).prop_map(move |len| (0..len).map(add).chain([words("XGROUP CREATE s g 0")]).collect())
}

/// One command. Now and then, a word is missing or wrong.
pub(crate) fn command() -> impl Strategy<Value = Vec<String>> {
    let patterns = [
        "XADD <key>( NOMKSTREAM)?(|||| <trim>) (<id>|[3-9][0-9]-\\*)( <word> <word>){1,2}",
        "XTRIM <key> <trim>(||| LIMIT [01]| <trim>)",
        "XDEL <key>( <id>){1,9}",
        "XSETID <key> <id>( ENTRIESADDED [0-9]{1,3})?( MAXDELETEDID <id>)?",
        "X(REV)?RANGE <key> <bound> <bound>( COUNT <n>)?",
        "XREAD( COUNT <n>)? STREAMS (<key> <id>|<key> <key> <id> \\$|<key> <key> <id> <id>)",
        "XREADGROUP GROUP <group> [cd]( COUNT <n>)?(|| NOACK) STREAMS <key> >",
        "XREADGROUP GROUP <group> [cd] COUNT <n> STREAMS <key> <key>( >| 0| <id>){2}",
        "XGROUP (CREATE|SETID) <key> <group> (<id>|0|\\$)(|| MKSTREAM)( ENTRIESREAD <n>)?",
        "XGROUP ((CREATE|DEL)CONSUMER <key> <group> [cd]|DESTROY <key> h)",
        "XACK <key> <group>( <id>){1,9}",
        "XPENDING <key> <group>(( IDLE (0|9000000))? <bound> <bound> <n>( [cd])?)?",
        "XCLAIM <key> <group> [cd] (0|9000000)( <id>){1,5}( FORCE| JUSTID| RETRYCOUNT <n>| LASTID <id>){0,3}",
        "XAUTOCLAIM <key> <group> [cd] (0|9000000) <bound>( COUNT <n>)?( JUSTID)?",
        "XINFO (GROUPS <key>|CONSUMERS <key> <group>|STREAM <key>( FULL( COUNT <n>)?)?)",
        "(XLEN|TYPE) <key>|COPY s t REPLACE|DEL t|SET t text",
    ];
    // A repeated alternative is more likely, if parentheses keep it apart from the others.
    let parts = [
        ("<trim>", "(MAXLEN( =)? [12]?[0-9]{1,2}|MINID <id>)"),
        ("<bound>", "(-|\\+|\\(?<id>)"),
        ("<id>", "(|||1|2|3)[0-9](-[0-7])?"),
        ("<key>", "(s|(s)|((s))|t)"),
        ("<group>", "(g|(g)|((g))|h)"),
        ("<n>", "(-1|[0-3]|[1-9]0?)"),
        ("<word>", "([ab]?|-?[0-9]{1,3}|922337203685477580[78])"),
    ];
    let lines = patterns.map(|pattern| {
        let pattern = parts
            .iter()
            .fold(pattern.to_owned(), |text, (name, part)| text.replace(name, part));
        prop::string::string_regex(&pattern).expect("a pattern")
    });
    let wrong = "|x|-2|-|\\+|\\$|>|\\(|1-|1-2-\\*|NOACK|\\(?18446744073709551615-18446744073709551615";
    (prop::strategy::Union::new(lines), 1_usize..40, wrong).prop_map(|(line, at, wrong)| {
        let mut words = words(&line);
        // A missing word could turn another number into a short idle time.
        let may_shorten = !line.contains("CLAIM") && !line.contains("IDLE");
        match words.get_mut(at) {
            Some(_) if wrong.is_empty() && may_shorten => drop(words.remove(at)),
            Some(word) => *word = wrong,
            None => {}
        }
        words
    })
}

pub(crate) fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}
