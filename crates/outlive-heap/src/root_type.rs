//! Describes the type of a root, and compares two descriptions.

use crate::Error;

/// Deeper parts of two forms are not compared.
const DEEPEST_PART: usize = 64;

/// What a language shows of a root's type.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RootType {
    /// The root's size.
    pub bytes: usize,
    /// As for [`Heap::root`](crate::Heap::root).
    pub fingerprint: u64,
    /// Forms are compared only within a language. Empty for a root without a form.
    pub language: String,
    /// The type's name in the program. A type may be renamed.
    pub name: String,
    /// A head, and optionally its parts in parentheses, as in `vector(16/8(int64,?))`. `?` matches
    /// every form, and a head without parts matches that head with any.
    pub form: String,
    /// It is logged when the heap first records the type.
    pub caveat: String,
    /// Unless it is empty, no root of this type is created, for this reason.
    pub flaw: String,
}

impl RootType {
    /// A type without a form.
    pub fn new(bytes: usize, fingerprint: u64) -> Self {
        Self {
            bytes,
            fingerprint,
            ..Self::default()
        }
    }

    /// The type of a [slice](crate::Heap::slice). A slice of `u8` matches every type of its size.
    pub fn of<T>(len: usize) -> Self {
        let mut it = Self::new(len.saturating_mul(size_of::<T>()), 0);
        let name = std::any::type_name::<T>();
        // Arrays of numbers count as those numbers.
        it.form = match name.trim_start_matches('[').split(';').next() {
            Some("u8") => return it,
            Some(number) if !number.contains(':') => number.to_owned(),
            _ => format!("{}/{}", size_of::<T>(), align_of::<T>()),
        };
        (it.language, it.name) = ("Rust".to_owned(), name.to_owned());
        it
    }

    pub(crate) fn fits(&self, [language, _, form]: &Entry) -> bool {
        self.language != *language || forms_agree(&self.form, form, DEEPEST_PART)
    }

    pub(crate) fn refusal(&self, root: &str, [_, name, form]: &Entry) -> Error {
        let named = |name: &str, form: &str| format!("{name} `{form}`").trim_start().to_owned();
        Error::invalid(format!(
            "root {root:?} holds {}, and this program expects {}: run the earlier build, or raise the layout number and migrate",
            named(name, form),
            named(if self.name == *name { "" } else { &self.name }, &self.form)
        ))
    }
}

/// A type that a program will ask for, and the root's name if that is known.
pub(crate) type Expected = (Option<String>, RootType);
/// Language, name and form.
pub(crate) type Entry = [String; 3];

fn forms_agree(one: &str, other: &str, depth: usize) -> bool {
    let ((head, parts), (other_head, other_parts)) = (split(one), split(other));
    let are_parts_known = depth > 0 && !parts.is_empty() && !other_parts.is_empty();
    let parts_agree = || {
        let mut pairs = parts.iter().zip(&other_parts);
        parts.len() == other_parts.len() && pairs.all(|(a, b)| forms_agree(a, b, depth - 1))
    };
    head == "?" || other_head == "?" || head == other_head && (!are_parts_known || parts_agree())
}

/// A form's head and parts.
fn split(form: &str) -> (&str, Vec<&str>) {
    let Some((head, parts)) = form.strip_suffix(')').and_then(|it| it.split_once('(')) else {
        return (form, Vec::new());
    };
    let mut depth = 0;
    let ends_part = |letter: char| {
        depth += i64::from(letter == '(') - i64::from(letter == ')');
        letter == ',' && depth == 0
    };
    (head, parts.split(ends_part).collect())
}

#[test]
fn forms_differ_only_in_what_both_show() {
    let agrees = |form| forms_agree("tree(24/8(int32,16/8(int64,int32)))", form, DEEPEST_PART);
    assert!(agrees("tree(24/8(int32,16/8))") && agrees("tree(24/8(?,16/8(int64,?)))"));
    assert!(!agrees("tree(24/8(int32,16/8(int64,int32,int32)))"));
    assert!(!agrees("tree(24/8(float32,?))") && !agrees("list(?)") && !agrees("tree(("));
}
