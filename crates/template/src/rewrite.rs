//! Rewrites a template, so that functions of this crate do what the engine does differently from Python.
//!
//! The engine has no hook for operators, and its lists cannot change. So `a > b` becomes `__compare(a, '>', b)`, `a % b`
//! becomes `__modulo(a, b)`, `{}` becomes `__dict({})`, and in a template that calls a method such as `append`, `[]`
//! becomes `__list([])`. The engine's own parser finds the places.
//!
//! The same means puts `~`, `+`, `*`, subscripts and literal text under the [`budget`](crate::budget).
//!
//! Invariant: every line keeps its number, and text outside of tags stays.

use crate::containers::CHANGING;
use crate::header::Header;
use crate::limits::{BRANCHES, CHAIN, UNCOUNTED_TEXT};
use crate::methods::METERED;
use minijinja::machinery::ast::{BinOp, BinOpKind, Call, CallArg, Expr, Macro, Stmt};
use minijinja::machinery::{Span, Token, parse, tokenize};
use minijinja::{Error, ErrorKind};
use std::ops::Range;

/// A name with the line in which it is used.
pub(crate) type Use = (String, usize);

#[derive(Debug, Default)]
pub(crate) struct Rewritten {
    pub(crate) text: String,
    /// Places in the source with their replacements, in their order.
    edits: Vec<(Range<usize>, String)>,
    pub(crate) variables: Vec<Use>,
    /// Variables, each with a key that is looked up in it.
    pub(crate) keys: Vec<(String, Use)>,
    pub(crate) filters: Vec<Use>,
    pub(crate) tests: Vec<Use>,
}

impl Rewritten {
    pub(crate) fn of(source: &str, header: &Header) -> Result<Rewritten, Error> {
        let tokens =
            || tokenize(source, false, header.syntax.clone(), header.whitespace).map_while(Result::ok);
        check_chains(tokens())?;
        check_branches(tokens())?;
        let tree = parse(source, crate::NAME, header.syntax.clone(), header.whitespace)?;
        let tokens: Vec<_> =
            tokenize(source, false, header.syntax.clone(), header.whitespace).collect::<Result<_, _>>()?;
        let changes = tokens.windows(2).any(
            |pair| matches!(pair, [(Token::Dot, _), (Token::Ident(name), _)] if CHANGING.contains(name)),
        );
        let mut walk = Walk { source, tokens: &tokens, changes, found: Rewritten::default() };
        walk.statement(&tree);
        walk.count_text(header.syntax.block_delimiters());
        let mut found = walk.found;
        // The sort is stable: of two calls that begin at one place, the outer one was found first. A method binds
        // more tightly than whatever else ends at its place.
        found.edits.sort_by_key(|(place, new)| (place.start, place.end, !new.starts_with('.')));
        let mut copied = 0;
        for (place, new) in &found.edits {
            found.text.extend([&source[copied..place.start], new]);
            copied = place.end;
        }
        found.text.push_str(&source[copied..]);
        Ok(found)
    }

    /// The place in the source of a place in the rewritten text.
    pub(crate) fn origin(&self, place: Range<usize>) -> Range<usize> {
        let origin = |mut offset: usize| {
            for (old, new) in &self.edits {
                if offset < old.start + new.len() {
                    return offset.min(old.start);
                }
                offset = offset - new.len() + old.len();
            }
            offset
        };
        origin(place.start)..origin(place.end)
    }
}

struct Walk<'a> {
    source: &'a str,
    tokens: &'a [(Token<'a>, Span)],
    /// Whether the template may change lists.
    changes: bool,
    found: Rewritten,
}

impl<'a> Walk<'a> {
    fn statement(&mut self, statement: &Stmt<'_>) {
        match statement {
            Stmt::Template(it) => self.block(None, &it.children),
            Stmt::EmitExpr(it) => {
                self.expression(&it.expr);
                // Ansible prints nothing for a search without a match.
                if matches!(&it.expr, Expr::Filter(filter) if filter.name.ends_with("regex_search")) {
                    self.insert(place(it.expr.span()).end, " or ''");
                }
            }
            Stmt::ForLoop(it) => {
                self.block(
                    [&it.iter].into_iter().chain(&it.filter_expr),
                    it.body.iter().chain(&it.else_body),
                );
            }
            Stmt::IfCond(it) => self.block([&it.expr], it.true_body.iter().chain(&it.false_body)),
            Stmt::WithBlock(it) => self.block(it.assignments.iter().map(|(_, value)| value), &it.body),
            Stmt::Set(it) => {
                let all = place(it.span());
                let sign = self.outermost(&all).find(|(token, _)| matches!(token, Token::Assign));
                let is_list = self.changes || matches!(it.expr, Expr::List(_));
                if let Some((_, sign)) = sign.filter(|_| is_list || !matches!(it.target, Expr::Var(_))) {
                    self.insert(sign.end, if is_list { " __list((" } else { " __stored((" });
                    self.insert(all.end, "))");
                }
                self.expression(&it.expr);
            }
            Stmt::SetBlock(it) => self.block(&it.filter, &it.body),
            Stmt::AutoEscape(it) => self.block([&it.enabled], &it.body),
            Stmt::FilterBlock(it) => self.block([&it.filter], &it.body),
            Stmt::Block(it) => self.block(None, &it.body),
            Stmt::Macro(it) => self.definition(it),
            Stmt::CallBlock(it) => {
                self.call(&it.call);
                self.definition(&it.macro_decl);
            }
            Stmt::Do(it) => self.call(&it.call),
            Stmt::EmitRaw(_)
            | Stmt::Import(_)
            | Stmt::FromImport(_)
            | Stmt::Extends(_)
            | Stmt::Include(_) => {}
        }
    }

    fn block<'t>(
        &mut self,
        head: impl IntoIterator<Item = &'t Expr<'t>>,
        body: impl IntoIterator<Item = &'t Stmt<'t>>,
    ) {
        self.all(head);
        body.into_iter().for_each(|statement| self.statement(statement));
    }

    fn definition(&mut self, it: &Macro<'_>) {
        self.block(&it.defaults, &it.body);
    }

    fn call(&mut self, call: &Call<'_>) {
        self.all([&call.expr].into_iter().chain(call.args.iter().map(argument)));
    }

    fn all<'t>(&mut self, expressions: impl IntoIterator<Item = &'t Expr<'t>>) {
        expressions.into_iter().for_each(|expression| self.expression(expression));
    }

    fn expression(&mut self, expression: &Expr<'_>) {
        let (all, line) = (place(expression.span()), usize::from(expression.span().start_line));
        match expression {
            Expr::Const(_) => {}
            Expr::Var(it) => self.found.variables.push((it.id.to_owned(), line)),
            Expr::Slice(it) => {
                self.meter_subject(&all);
                self.insert(all.end, &format!(".{METERED}()"));
                self.all([&it.expr].into_iter().chain(&it.start).chain(&it.stop).chain(&it.step));
            }
            Expr::UnaryOp(it) => self.expression(&it.expr),
            Expr::BinOp(it) => {
                use BinOpKind::{Add, Concat, Eq, Gt, Gte, In, Lt, Lte, Mul, Ne, Rem};
                match it.op {
                    Concat => return self.chain(it, &all, "__concat", |token| matches!(token, Token::Tilde)),
                    Add => return self.chain(it, &all, "__add", |token| matches!(token, Token::Plus)),
                    Mul => return self.chain(it, &all, "__multiply", |token| matches!(token, Token::Mul)),
                    Eq | Ne | Lt | Lte | Gt | Gte | In => self.comparison(&all),
                    Rem => self.modulo(&all),
                    _ => {}
                }
                self.all([&it.left, &it.right]);
            }
            Expr::Compare(it) => {
                self.comparison(&all);
                self.all([&it.expr].into_iter().chain(it.ops.iter().map(|step| &step.expr)));
            }
            Expr::IfExpr(it) => self.all([&it.true_expr, &it.test_expr].into_iter().chain(&it.false_expr)),
            Expr::Filter(it) => {
                self.found.filters.push((it.name.to_owned(), line));
                self.all(it.expr.iter().chain(it.args.iter().map(argument)));
            }
            Expr::Test(it) => {
                self.found.tests.push((it.name.to_owned(), line));
                self.all([&it.expr].into_iter().chain(it.args.iter().map(argument)));
            }
            Expr::GetAttr(it) => {
                self.key(&it.expr, Some(it.name), line);
                self.expression(&it.expr);
            }
            Expr::GetItem(it) => {
                match &it.subscript_expr {
                    Expr::Const(key) => self.key(&it.expr, key.value.as_str(), line),
                    _ => self.meter_subject(&all),
                }
                self.all([&it.expr, &it.subscript_expr]);
            }
            Expr::Call(it) => self.call(it),
            Expr::List(it) => {
                // Tuples are lists for the parser, also those without parentheses, whose place begins at their second item.
                let is_whole = it.items.first().is_none_or(|first| place(first.span()).end > all.start);
                let start = &self.source[all.start..];
                let is_constant = it.items.iter().all(|item| matches!(item, Expr::Const(_)));
                let may_change = self.changes && start.starts_with('[');
                if is_whole && (may_change || !is_constant && start.starts_with(['[', '('])) {
                    self.wrap(&all, "__list");
                }
                self.all(&it.items);
            }
            Expr::Map(it) => {
                self.wrap(&all, "__dict");
                self.all(it.keys.iter().chain(&it.values));
            }
        }
    }

    fn comparison(&mut self, all: &Range<usize>) {
        // The parser's place of a comparison begins one token too early.
        let first = self.tokens.partition_point(|(_, span)| place(*span).start <= all.start);
        let all = place(self.tokens[first].1).start..all.end;
        self.wrap(&all, "__compare");
        // `in` and `not` are no operators in `a is not in b` and `a.in`.
        let (mut is_name, mut not) = (true, "");
        for (token, place) in self.outermost(&all) {
            let (is_not, is_in) = (matches!(token, Token::Ident("not")), matches!(token, Token::Ident("in")));
            let is_sign =
                matches!(token, Token::Eq | Token::Ne | Token::Lt | Token::Lte | Token::Gt | Token::Gte);
            if is_not && !is_name {
                not = "not ";
                self.found.edits.push((place, " ".to_owned()));
            } else if is_sign || is_in && !is_name {
                let new = format!(", '{}{}', ", std::mem::take(&mut not), &self.source[place.clone()]);
                self.found.edits.push((place, new));
            }
            is_name = matches!(token, Token::Dot | Token::Ident("is")) || is_name && is_not;
        }
    }

    fn key(&mut self, of: &Expr<'_>, key: Option<&str>, line: usize) {
        if let (Expr::Var(variable), Some(key)) = (of, key) {
            self.found.keys.push((variable.id.to_owned(), (key.to_owned(), line)));
        }
    }

    /// Makes one call of `a ~ b ~ c`. Nested calls would copy `a` twice, and the parser limits their depth.
    fn chain(
        &mut self,
        last: &BinOp<'_>,
        all: &Range<usize>,
        function: &str,
        is_sign: fn(&Token<'_>) -> bool,
    ) {
        let (mut operands, mut left) = (vec![&last.right], &last.left);
        while let Expr::BinOp(it) = left
            && std::mem::discriminant(&it.op) == std::mem::discriminant(&last.op)
            && place(it.span()).start == all.start
        {
            operands.push(&it.right);
            left = &it.left;
        }
        let signs: Vec<_> = self.outermost(all).filter(|(token, _)| is_sign(token)).collect();
        self.wrap(all, function);
        self.found
            .edits
            .extend(signs.into_iter().rev().take(operands.len()).map(|(_, sign)| (sign, ",".to_owned())));
        self.expression(left);
        operands.into_iter().rev().for_each(|operand| self.expression(operand));
    }

    /// Meters the value before the brackets that end at this place.
    fn meter_subject(&mut self, all: &Range<usize>) {
        let tokens: Vec<_> = self.outermost(all).collect();
        if let [.., (subject, place), _] = &tokens[..]
            && !matches!(subject, Token::Int(_) | Token::Float(_))
        {
            self.insert(place.end, &format!(".{METERED}()"));
        }
    }

    /// Announces the literal text that follows each statement. The call goes before the end of the statement's tag, which
    /// so keeps its effect on white space.
    fn count_text(&mut self, (open, close): (&str, &str)) {
        let mut bytes = 0;
        for pair in self.tokens.windows(2).rev() {
            match &pair[1].0 {
                Token::TemplateData(text) => bytes += text.len(),
                Token::BlockEnd if bytes > UNCOUNTED_TEXT => {
                    let call = format!(" {close}{open} if __text({bytes}) {close}{open} endif ");
                    self.insert(place(pair[0].1).end, &call);
                }
                Token::BlockStart => bytes = 0,
                _ => {}
            }
        }
    }

    fn modulo(&mut self, all: &Range<usize>) {
        if let Some((_, sign)) = self.outermost(all).filter(|(token, _)| matches!(token, Token::Mod)).last() {
            self.wrap(all, "__modulo");
            self.found.edits.push((sign, ",".to_owned()));
        }
    }

    /// The tokens of a place that are not between brackets.
    fn outermost(&self, all: &Range<usize>) -> impl Iterator<Item = (&'a Token<'a>, Range<usize>)> + use<'a> {
        let at = |offset| self.tokens.partition_point(|(_, span)| place(*span).start < offset);
        let mut depth = 0;
        self.tokens[at(all.start)..at(all.end)].iter().filter_map(move |(token, span)| {
            match token {
                Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => depth += 1,
                Token::ParenClose | Token::BracketClose | Token::BraceClose => depth -= 1,
                _ => {}
            }
            (depth == 0).then(|| (token, place(*span)))
        })
    }

    fn wrap(&mut self, all: &Range<usize>, function: &str) {
        self.insert(all.start, &format!(" {function}("));
        self.insert(all.end, ")");
    }

    fn insert(&mut self, at: usize, text: &str) {
        self.found.edits.push((at..at, text.to_owned()));
    }
}

/// Refuses an expression whose syntax tree is so deep that it could overflow the stack.
fn check_chains<'a>(tokens: impl Iterator<Item = (Token<'a>, Span)>) -> Result<(), Error> {
    let (mut length, mut outer) = (0, Vec::new());
    for (token, span) in tokens {
        length += 1;
        match token {
            Token::VariableStart | Token::BlockStart | Token::TemplateData(_) => length = 0,
            Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => outer.push(length),
            Token::ParenClose | Token::BracketClose | Token::BraceClose => length = outer.pop().unwrap_or(0),
            Token::Comma => length = outer.last().copied().unwrap_or(0),
            _ => {}
        }
        if length > CHAIN {
            let line = span.start_line;
            let why = format!("the expression on line {line} has more than {CHAIN} parts: split it with set");
            return Err(Error::new(ErrorKind::InvalidOperation, why));
        }
    }
    Ok(())
}

/// Refuses a chain of `elif` for the same reason.
fn check_branches<'a>(tokens: impl Iterator<Item = (Token<'a>, Span)>) -> Result<(), Error> {
    let (mut open, mut outer, mut is_keyword) = (0, Vec::new(), false);
    for (token, span) in tokens {
        match token {
            Token::Ident("if") if is_keyword => outer.push(open),
            Token::Ident("elif") if is_keyword => open += 1,
            Token::Ident("endif") if is_keyword => open = outer.pop().unwrap_or(0),
            _ => {}
        }
        is_keyword = matches!(token, Token::BlockStart);
        if open > BRANCHES {
            let line = span.start_line;
            let why = format!(
                "the elif on line {line} follows {BRANCHES} others: look the value up in a dictionary"
            );
            return Err(Error::new(ErrorKind::InvalidOperation, why));
        }
    }
    Ok(())
}

fn place(span: Span) -> Range<usize> {
    span.start_offset as usize..span.end_offset as usize
}

fn argument<'t>(argument: &'t CallArg<'t>) -> &'t Expr<'t> {
    let (CallArg::Pos(it) | CallArg::Kwarg(_, it) | CallArg::PosSplat(it) | CallArg::KwargSplat(it)) =
        argument;
    it
}
