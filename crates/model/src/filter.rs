//! Selects the members for `members-filtered` (rpc.md 6.5).
//!
//! An expression must match the whole text: `a|b` means "a" or "b", not "begins with a or ends with b".

use crate::limits::FILTER_EXPRESSIONS_TEXT;
use villein_core::Node;
use villein_core::expression::{Allowance, Expression, Extent};
use villein_core::limits::EXPRESSIONS;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_rpc::request::MemberFilter;

/// Steps of a regular expression, each for one state and one byte, that take as long as a look at an element.
const MATCH_STEPS_PER_LOOK: usize = 128;

/// Alternatives, sets and repetitions in the expressions of one filter. Each costs some nanoseconds for every byte of a member's tags.
const FILTER_WIDTH: usize = 2048;

/// Compiled expressions; a missing expression matches everything.
#[derive(Clone, Debug)]
pub struct Filter {
    name: Option<Expression>,
    /// The expression for the name, if it can match only itself.
    literal_name: Option<Text>,
    status: Option<Expression>,
    tags: Vec<(Text, Expression)>,
    /// The steps of its matches for each byte of a value.
    width: usize,
}

impl Filter {
    /// Whether any member can match: some status has to.
    pub fn can_match(&self) -> bool {
        let statuses = [Status::Alive, Status::Leaving, Status::Left, Status::Failed];
        let is_match =
            |expr: &Expression| statuses.iter().any(|status| expr.is_match(status.name().as_bytes()));
        self.status.as_ref().is_none_or(is_match)
    }

    /// Compiles the expressions of a request. The error is the text for the client.
    pub fn new(request: &MemberFilter) -> Result<Filter, String> {
        let count = [&request.name, &request.status].into_iter().filter(|expr| !expr.is_empty()).count();
        let mut allowance = Allowance::new(count + request.tags.len(), FILTER_EXPRESSIONS_TEXT)
            .ok_or_else(|| format!("Failed to compile regex: more than {EXPRESSIONS} expressions"))?;
        allowance.limit_width(FILTER_WIDTH);
        let mut compile = |expr: &[u8]| {
            allowance.compile(expr, Extent::Whole).map_err(|why| {
                let shown = crate::text::escape::line(expr);
                format!("Failed to compile regex: error parsing regexp: {why}: `{shown}`")
            })
        };
        let mut optional = |expr: &[u8]| if expr.is_empty() { Ok(None) } else { compile(expr).map(Some) };
        let is_literal = request.name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
        Ok(Filter {
            name: optional(&request.name)?,
            literal_name: (is_literal && !request.name.is_empty()).then(|| request.name.clone()),
            status: optional(&request.status)?,
            tags: request
                .tags
                .iter()
                .map(|(tag, expr)| Ok((tag.clone(), compile(expr)?)))
                .collect::<Result<Vec<_>, String>>()?
                .into_iter()
                .collect(),
            width: allowance.width(),
        })
    }

    /// The most work of matching a member, in looks at an element of a list.
    pub fn work(&self, member: &Member) -> usize {
        let tags =
            self.tags.iter().filter_map(|(tag, _)| member.tags.get(tag)).map(|value| value.as_bytes().len());
        self.width * tags.fold(member.name.len(), usize::max) / MATCH_STEPS_PER_LOOK
    }

    /// The members of a node that may match, sorted by name. A literal name is looked up.
    pub fn candidates(&self, node: &Node) -> Vec<Member> {
        match &self.literal_name {
            Some(name) => node.member(name).into_iter().collect(),
            None => node.members().collect(),
        }
    }

    /// Whether all expressions match a member; a missing tag counts as empty.
    pub fn matches(&self, member: &Member) -> bool {
        self.matches_all(&member.name, member.status.name().as_bytes(), &member.tags)
    }

    /// The same for a member as clients get it.
    pub fn matches_record(&self, member: &villein_rpc::response::Member) -> bool {
        self.matches_all(&member.name, &member.status, &member.tags)
    }

    pub fn matches_all(&self, name: &[u8], status: &[u8], tags: &villein_core::member::Tags) -> bool {
        let optional =
            |expr: &Option<Expression>, value: &[u8]| expr.as_ref().is_none_or(|expr| expr.is_match(value));
        optional(&self.name, name)
            && optional(&self.status, status)
            && self
                .tags
                .iter()
                .all(|(tag, expr)| expr.is_match(tags.get(tag).map_or(&[], |value| value.as_bytes())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{IpAddr, Ipv4Addr};
    use villein_core::member::{Status, Versions, WireAddr};

    fn member(name: &[u8], tags: &[(&str, &str)]) -> Member {
        Member {
            name: name.into(),
            addr: WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            port: 7946,
            tags: tags.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
            status: Status::Alive,
            versions: Versions::ours(5),
        }
    }

    fn request(name: &str, status: &str, tags: &[(&str, &str)]) -> MemberFilter {
        MemberFilter {
            name: name.into(),
            status: status.into(),
            tags: tags.iter().map(|&(name, expr)| (name.into(), expr.into())).collect(),
        }
    }

    #[test]
    fn expressions_are_anchored_as_a_whole() {
        for (name, status, tags, wanted) in [
            ("", "", &[][..], true),
            ("alp.*", "", &[], true),
            ("alp", "", &[], false),
            ("x|lph", "", &[], false),
            ("alpha|x", "alive|left", &[], true),
            ("", "leav", &[], false),
            ("", "", &[("role", "web")], true),
            ("", "", &[("role", "we")], false),
            ("", "", &[("none", "")], true),
            ("", "", &[("none", ".+")], false),
            ("", "", &[("role", "web"), ("none", "x")], false),
        ] {
            let filter = Filter::new(&request(name, status, tags)).expect("the expressions are valid");
            assert_eq!(
                filter.matches(&member(b"alpha", &[("role", "web")])),
                wanted,
                "{name} {status} {tags:?}"
            );
        }
        let any = Filter::new(&request("a..", "", &[])).expect("the expression is valid");
        assert!(any.matches(&member(b"a\xff\xfe", &[])), "bytes that are not UTF-8 count as characters");
    }

    #[test]
    fn invalid_regex_is_reported() {
        for expr in ["[", "a)(b", "(", "a{100000}{100000}"] {
            let error = Filter::new(&request(expr, "", &[])).expect_err("this is no expression");
            assert!(error.starts_with("Failed to compile regex: "), "{error}");
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn regex_cost_is_bounded() {
        let tags: Vec<String> = (0..EXPRESSIONS).map(|number| number.to_string()).collect();
        let tags: Vec<(&str, &str)> = tags.iter().map(|tag| (tag.as_str(), "a|")).collect();
        let filter = Filter::new(&request("", "", &tags)).expect("so many are allowed");
        assert!(filter.matches(&member(b"alpha", &[])));
        let error = Filter::new(&request("a", "", &tags)).expect_err("one is too many");
        assert_eq!(error, "Failed to compile regex: more than 32 expressions");
        let long = "a".repeat(FILTER_EXPRESSIONS_TEXT);
        assert!(Filter::new(&request(&long, "", &[])).is_ok());
        let error = Filter::new(&request(&long, "a", &[])).expect_err("they are too long together");
        assert!(error.contains("expressions are too long"), "{error}");
    }
}
