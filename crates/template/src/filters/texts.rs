//! Filters that lay out or encode a text.

use super::{Arguments, Collection, Outcome};
use crate::arguments::{bind, invalid, text, unfit};
use crate::operators::check_defined;
use base64::prelude::{BASE64_STANDARD, Engine};
use minijinja::value::Kwargs;
use minijinja::{State, Value, filters};

pub(super) fn add(to: &mut Collection<'_>) {
    to.filter("b64encode", |text: String| BASE64_STANDARD.encode(text));
    to.filter("b64decode", |value: &Value| {
        let bytes = BASE64_STANDARD.decode(text(value)?.trim().replace(['\r', '\n'], ""));
        String::from_utf8(bytes.map_err(|_| unfit(value, "Base64 string"))?).map_err(|_| {
            crate::arguments::invalid("decodes to bytes that are not UTF-8, which a template cannot write")
        })
    });
    to.filter("basename", |path: String| path.rsplit('/').next().unwrap_or_default().to_owned());
    to.filter("dirname", dirname);
    to.filter("center", center);
    to.filter("comment", comment);
    to.filter("indent", indent);
    to.filter("replace", replace);
    to.filter("split", filters::split);
    to.filter("forceescape", |state: &State, text: String| filters::escape(state, &text.into()));
    to.filter("wordcount", |text: String| {
        text.split(|character: char| !character.is_alphanumeric() && character != '_')
            .filter(|word| !word.is_empty())
            .count()
    });
    to.filter("truncate", |state: &State, value: &Value, arguments: Arguments| {
        let named = by_name(&arguments, ["length", "killwords", "end", "leeway"])?;
        minijinja_contrib::filters::truncate(state, &text(value)?.into(), named)
    });
    to.filter("wordwrap", |value: &Value, arguments: Arguments| {
        let named = by_name(&arguments, ["width", "break_long_words", "wrapstring", "break_on_hyphens"])?;
        minijinja_contrib::filters::wordwrap(&text(value)?.into(), named)
    });
}

/// Names all arguments, for a filter of the library that takes none by its place.
fn by_name<const N: usize>(arguments: &[Value], names: [&'static str; N]) -> Outcome<Kwargs> {
    Ok(names
        .into_iter()
        .zip(bind(arguments, names)?)
        .filter_map(|(name, argument)| Some((name, argument.given?)))
        .collect())
}

fn dirname(path: String) -> String {
    let head = path.trim_end_matches(|character| character != '/');
    Some(head.trim_end_matches('/')).filter(|dir| !dir.is_empty()).unwrap_or(head).to_owned()
}

fn center(text: String, arguments: Arguments) -> Outcome<String> {
    let width = bind(&arguments, ["width"])?[0].width(80)?;
    let room = width.saturating_sub(text.chars().count());
    // Python puts an odd space on the left if the width is odd.
    let left = if width % 2 == 1 { room.div_ceil(2) } else { room / 2 };
    Ok([" ".repeat(left), text, " ".repeat(room - left)].concat())
}

fn indent(text: String, arguments: Arguments) -> Outcome<String> {
    let [width, first, blank] = bind(&arguments, ["width", "first", "blank"])?;
    let margin = match width.some().and_then(Value::as_str) {
        Some(margin) => margin.to_owned(),
        None => " ".repeat(width.width(4)?),
    };
    let lines = text.split('\n').enumerate().map(|(number, line)| {
        let moves = if number == 0 { first.flag(false) } else { blank.flag(false) || !line.is_empty() };
        if moves { format!("{margin}{line}") } else { line.to_owned() }
    });
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

fn replace(state: &State, text: String, arguments: Arguments) -> Outcome<String> {
    let [old, new, count] = bind(&arguments, ["old", "new", "count"])?;
    let (old, new) = (old.needed()?, new.needed()?);
    check_defined(state, [old, new])?;
    Ok(text.replacen(&old.to_string(), &new.to_string(), count.count(usize::MAX)?))
}

fn comment(text: String, arguments: Arguments) -> Outcome<String> {
    let [style, decoration, beginning, end, prefix, prefixes, postfix, postfixes] = bind(
        &arguments,
        ["style", "decoration", "beginning", "end", "prefix", "prefix_count", "postfix", "postfix_count"],
    )?;
    let (first, mark, last) = match style.text("plain")?.as_str() {
        "plain" => ("", "# ", ""),
        "erlang" => ("", "% ", ""),
        "c" => ("", "// ", ""),
        "cblock" => ("/*", " * ", " */"),
        "xml" => ("<!--", " - ", "-->"),
        _ => return Err(invalid("has an unknown style: use plain, c, cblock, erlang or xml")),
    };
    let mark = decoration.text(mark)?;
    let bare = mark.trim_end();
    let mut lines = vec![beginning.text(first)?];
    lines.extend(vec![prefix.text(bare)?; prefixes.width(1)?]);
    lines.retain(|line| !line.is_empty());
    lines.extend(
        text.split('\n').map(|line| if line.is_empty() { bare.to_owned() } else { format!("{mark}{line}") }),
    );
    lines.extend(vec![postfix.text(bare)?; postfixes.width(1)?]);
    lines.extend(Some(end.text(last)?).filter(|line| !line.is_empty()));
    Ok(lines.join("\n"))
}
