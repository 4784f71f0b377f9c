//! Mutant generator: `quorate-switches SOURCE COPY SKIPPED`.
//!
//! Copies every Rust file in the directory SOURCE to COPY and inserts mutants, each behind a runtime switch. For
//! example, `a < b` becomes `(if crate::switch(7) { a <= b } else { a < b })`. With all switches off, the copy behaves
//! like the original. For each mutant it prints one line of JSON with the number, file, line, operator and mutated
//! code.
//!
//! Line numbers are preserved, so compiler errors refer to the original lines. Mutants listed in the file SKIPPED are
//! omitted but keep their numbers. This is needed because not every mutant type-checks.
//!
//! The operators follow cargo-mutants: off-by-one and inverted comparisons, `&&` for `||`, negated conditions and
//! guards, `+` for `-`, dropped statements, swapped adjacent statements, and functions that return immediately or
//! return a constant.

use proc_macro2::Span;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Stmt, UnOp};

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [source, copy, skipped] = &arguments[..] else { panic!("usage: quorate-switches SOURCE COPY SKIPPED") };
    let skipped = fs::read_to_string(skipped).unwrap_or_default();
    let skipped: BTreeSet<usize> =
        skipped.split_whitespace().map(|number| number.parse().expect("SKIPPED contains only numbers")).collect();
    let (source, copy) = (Path::new(source), Path::new(copy));
    let mut files = Vec::new();
    list(source, &mut files);
    files.sort();
    let mut next = 1;
    for file in files {
        let text = fs::read_to_string(&file).expect("the source file is readable");
        let mut finder = MutantFinder { text: &text, mutants: Vec::new() };
        // Do not mutate tests, or the code for coverage points, which affects no behavior.
        let name = file.strip_prefix(source).expect("the file is under SOURCE").to_string_lossy().into_owned();
        if !name.contains("tests") && name != "types/coverage.rs" {
            finder.visit_file(&syn::parse_file(&text).expect("the source file parses"));
        }
        let mut mutants = finder.mutants;
        // Sort an enclosing range before the ranges within it.
        mutants.sort_by_key(|mutant| (mutant.range.0, usize::MAX - mutant.range.1));
        for mutant in &mut mutants {
            mutant.number = next;
            next += 1;
            let line = text[..mutant.range.0].matches('\n').count() + 1;
            let what = text[mutant.range.0..mutant.range.1].split_whitespace().collect::<Vec<_>>().join(" ");
            let what: String = what.chars().take(120).collect();
            println!(
                "{}",
                serde_json::json!({"n": mutant.number, "file": name, "line": line, "op": mutant.operator, "what": what})
            );
        }
        mutants.retain(|mutant| !skipped.contains(&mutant.number));
        let (mutated, _) = insert_mutants(&text, (0, text.len()), &mutants);
        let destination = copy.join(&name);
        fs::create_dir_all(destination.parent().expect("the output file has a parent directory"))
            .expect("the output directory can be created");
        fs::write(destination, mutated).expect("the output file can be written");
    }
}

fn list(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the source directory is readable") {
        let path = entry.expect("the directory entry is readable").path();
        if path.is_dir() {
            list(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            into.push(path);
        }
    }
}

struct Mutant {
    number: usize,
    operator: &'static str,
    /// The byte range of the mutated code.
    range: (usize, usize),
    /// The code that runs when the switch is on.
    on: String,
    form: Form,
}

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Expression,
    Statement,
    /// Code inserted before a statement, which itself is unchanged.
    Before,
}

/// Returns the text of a range with its mutants inserted, and the number of mutants consumed. The inserted code
/// contains no line breaks.
fn insert_mutants(text: &str, (from, to): (usize, usize), mutants: &[Mutant]) -> (String, usize) {
    let (mut out, mut at, mut used) = (String::new(), from, 0);
    while let Some(mutant) = mutants.get(used).filter(|mutant| mutant.range.1 <= to) {
        out += &text[at..mutant.range.0];
        let (inner, within) = insert_mutants(text, mutant.range, &mutants[used + 1..]);
        let (number, on) = (mutant.number, mutant.on.replace('\n', " "));
        out += &match mutant.form {
            Form::Expression => format!("(if crate::switch({number}) {{ {on} }} else {{ {inner} }})"),
            Form::Statement => format!("if crate::switch({number}) {{ {on} }} else {{ {inner} }}"),
            Form::Before => format!("if crate::switch({number}) {{ {on} }} {inner}"),
        };
        at = mutant.range.1;
        used += 1 + within;
    }
    (out + &text[at..to], used)
}

struct MutantFinder<'text> {
    text: &'text str,
    mutants: Vec<Mutant>,
}

impl MutantFinder<'_> {
    fn range(&self, span: Span) -> (usize, usize) {
        let range = span.byte_range();
        // These ranges are byte offsets only because the parser saw the whole file at once.
        (range.start, range.end)
    }

    /// Returns the source text of a span on one line. Comments are removed, since they would swallow the rest of that
    /// line.
    fn at(&self, span: Span) -> String {
        let (from, to) = self.range(span);
        self.text[from..to]
            .lines()
            .map(|line| line.split("//").next().unwrap_or_default())
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn add(&mut self, operator: &'static str, span: Span, on: String, form: Form) {
        let range = self.range(span);
        self.mutants.push(Mutant { number: 0, operator, range, on, form });
    }

    fn condition(&mut self, condition: &Expr) {
        if !has_let(condition) && !matches!(condition, Expr::Binary(binary) if turned(&binary.op).is_some()) {
            self.add("negated", condition.span(), format!("!({})", self.at(condition.span())), Form::Expression);
        }
    }

    fn body(&mut self, output: &syn::ReturnType, block: &syn::Block) {
        let Some(first) = block.stmts.first() else { return };
        let values: &[&str] = match output {
            syn::ReturnType::Default => &[""],
            syn::ReturnType::Type(_, kind) if self.at(kind.span()) == "bool" => &["true", "false"],
            syn::ReturnType::Type(_, kind) if self.at(kind.span()).starts_with("Option<") => &["None"],
            syn::ReturnType::Type(..) => &[],
        };
        for value in values {
            self.add("says the same", first.span(), format!("return {value};"), Form::Before);
        }
    }

    fn statements(&mut self, block: &syn::Block) {
        let does = |statement: &Stmt| match statement {
            Stmt::Expr(expression, Some(_)) => {
                matches!(expression, Expr::MethodCall(_) | Expr::Call(_) | Expr::Assign(_))
                    || matches!(expression, Expr::Binary(binary) if self.at(binary.op.span()).ends_with('='))
            }
            _ => false,
        };
        let does: Vec<bool> = block.stmts.iter().map(does).collect();
        // Swap each statement with at most one neighbor, so that mutant ranges are either nested or disjoint.
        let mut swapped = false;
        for (at, statement) in block.stmts.iter().enumerate() {
            swapped = does[at] && !swapped && does.get(at + 1) == Some(&true);
            if does[at] {
                self.add("dropped", statement.span(), String::new(), Form::Statement);
            }
            if swapped {
                let (first, second) = (statement.span(), block.stmts[at + 1].span());
                let both = (self.range(first).0, self.range(second).1);
                let on = format!("{} {}", self.at(second), self.at(first));
                let form = Form::Statement;
                self.mutants.push(Mutant { number: 0, operator: "swapped", range: both, on, form });
            }
        }
    }
}

/// Returns the replacement for a comparison operator, and the name of the mutation.
fn turned(operator: &BinOp) -> Option<(&'static str, &'static str)> {
    Some(match operator {
        BinOp::Lt(_) => ("<=", "off by one"),
        BinOp::Le(_) => ("<", "off by one"),
        BinOp::Gt(_) => (">=", "off by one"),
        BinOp::Ge(_) => (">", "off by one"),
        BinOp::Eq(_) => ("!=", "other way"),
        BinOp::Ne(_) => ("==", "other way"),
        _ => return None,
    })
}

fn has_let(expression: &Expr) -> bool {
    match expression {
        Expr::Let(_) => true,
        Expr::Binary(binary) => has_let(&binary.left) || has_let(&binary.right),
        _ => false,
    }
}

fn is_test(attributes: &[syn::Attribute]) -> bool {
    let is_cfg_test = |attribute: &syn::Attribute| match &attribute.meta {
        syn::Meta::List(list) => list.path.is_ident("cfg") && list.tokens.to_string().contains("test"),
        meta => meta.path().is_ident("test"),
    };
    attributes.iter().any(is_cfg_test)
}

impl<'ast> Visit<'ast> for MutantFinder<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }
    fn visit_item_const(&mut self, _: &'ast syn::ItemConst) {}
    fn visit_impl_item_const(&mut self, _: &'ast syn::ImplItemConst) {}
    fn visit_item_static(&mut self, _: &'ast syn::ItemStatic) {}
    fn visit_type(&mut self, _: &'ast syn::Type) {}
    fn visit_attribute(&mut self, _: &'ast syn::Attribute) {}
    fn visit_expr_const(&mut self, _: &'ast syn::ExprConst) {}
    fn visit_variant(&mut self, _: &'ast syn::Variant) {}

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        if item.sig.constness.is_none() && !is_test(&item.attrs) {
            self.body(&item.sig.output, &item.block);
            visit::visit_item_fn(self, item);
        }
    }
    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        let is_diagnostic =
            ["fmt", "check_invariants", "check_all_invariants", "scan"].iter().any(|name| item.sig.ident == name);
        if item.sig.constness.is_none() && !is_test(&item.attrs) && !is_diagnostic {
            self.body(&item.sig.output, &item.block);
            visit::visit_impl_item_fn(self, item);
        }
    }
    fn visit_expr_repeat(&mut self, repeat: &'ast syn::ExprRepeat) {
        self.visit_expr(&repeat.expr);
    }
    fn visit_block(&mut self, block: &'ast syn::Block) {
        self.statements(block);
        visit::visit_block(self, block);
    }
    fn visit_expr_if(&mut self, one: &'ast syn::ExprIf) {
        self.condition(&one.cond);
        visit::visit_expr_if(self, one);
    }
    /// Only its guard is an expression that can have a switch.
    fn visit_pat(&mut self, pattern: &'ast syn::Pat) {
        if let syn::Pat::Guard(syn::PatGuard { guard, .. }) = pattern {
            self.condition(guard);
            self.visit_expr(guard);
        }
    }
    fn visit_expr_unary(&mut self, unary: &'ast syn::ExprUnary) {
        if matches!(unary.op, UnOp::Not(_)) {
            self.add("negated", unary.span(), self.at(unary.expr.span()), Form::Expression);
        }
        visit::visit_expr_unary(self, unary);
    }
    fn visit_expr_binary(&mut self, binary: &'ast syn::ExprBinary) {
        let (left, right) = (self.at(binary.left.span()), self.at(binary.right.span()));
        let turned = match &binary.op {
            _ if has_let(&binary.left) || has_let(&binary.right) => None,
            BinOp::And(_) => Some(("||", "logic")),
            BinOp::Or(_) => Some(("&&", "logic")),
            BinOp::Add(_) => Some(("-", "sum")),
            BinOp::Sub(_) => Some(("+", "sum")),
            other => turned(other),
        };
        if let Some((other, operator)) = turned {
            self.add(operator, binary.span(), format!("({left}) {other} ({right})"), Form::Expression);
        }
        visit::visit_expr_binary(self, binary);
    }
}
