//! Proves that a reader's schema accepts every value that a writer's allows.
//!
//! A goal compares one of the reader's subschemas with a [`WriterValues`]. Ignoring a keyword is
//! safe for the writer, but not for the reader. There are two exceptions, which Confluent's
//! registry also makes: the branches of the reader's `oneOf` are assumed not to overlap, and a
//! required property with a default may be missing.

use std::collections::HashMap;
use std::rc::Rc;

use super::super::proof::{Goal, Proof};
use super::bounds::{ANY, ARRAY, BOOLEAN, NULL, OBJECT, STRING, TYPE_NAMES, Types, compare};
use super::matcher::{Matcher, may_share_names};
use super::subschemas::{Role, Subschema, Subschemas};

// These goals compare a subschema with a writer.
/// The subschema accepts all of the writer's values.
const ACCEPTS: u8 = 0;
/// Its parts and its own keywords accept them.
const PARTS: u8 = 1;
/// Its own keywords accept them, without considering the writer's branches.
const KEYWORDS: u8 = 2;
/// Its own keywords accept them, for each of the writer's branches or types.
const CASES: u8 = 3;

// These goals compare two subschemas.
/// They differ only in annotations.
const SAME: u8 = 4;
/// The `if`, `then` and `else` of the first follow from those of the second.
const CONDITION: u8 = 5;

pub(in crate::formats) fn incompatibilities(
    reader: &Subschemas,
    writer: &Subschemas,
) -> Vec<String> {
    let mut rules = CompatibilityRules {
        tables: [&reader.0, &writer.0],
        ..CompatibilityRules::default()
    };
    Proof::run((ACCEPTS, 0, 0), &mut |proof, goal| {
        if rules.writers.is_empty() {
            rules.accepts(proof, 0, &[reader.0.len()], ANY);
        }
        rules.examine(proof, goal);
    })
}

/// The values of some types that satisfy several subschemas at once.
#[derive(PartialEq, Eq, Hash)]
struct WriterValues {
    types: Types,
    parts: Vec<usize>,
}

#[derive(Default)]
struct CompatibilityRules<'a> {
    /// The reader's and the writer's subschemas. They are numbered as one table, because `not`
    /// swaps reader and writer.
    tables: [&'a [Subschema]; 2],
    writers: Vec<Rc<WriterValues>>,
    indexes: HashMap<Rc<WriterValues>, usize>,
    matcher: Matcher<'a>,
}

impl<'a> CompatibilityRules<'a> {
    fn get(&self, index: usize) -> &'a Subschema {
        let [first, second] = self.tables;
        first
            .get(index)
            .unwrap_or_else(|| &second[index - first.len()])
    }

    #[inline(never)]
    fn child(&self, parent: usize, role: Role, name: &str) -> Option<usize> {
        let children = self.get(parent).all(role);
        let position = children.binary_search_by(|child| child.name.as_str().cmp(name));
        Some(children[position.ok()?].index(parent))
    }

    fn children(&self, proof: &mut Proof, parents: &[usize], role: Role, name: &str) -> Vec<usize> {
        let mut found = Vec::new();
        for parent in parents.iter().take_while(|_| proof.spend_on(name)) {
            found.extend_from_slice(self.child(*parent, role, name).as_slice());
        }
        found
    }

    /// Narrows `parts` with other subschemas and all of their parts.
    fn narrowed(
        &self,
        proof: &mut Proof,
        parts: &[usize],
        added: &[usize],
        types: Types,
    ) -> WriterValues {
        let mut writer = WriterValues {
            types,
            parts: Vec::new(),
        };
        if proof.spend(parts.len()) {
            writer.parts.extend_from_slice(parts);
        }
        let mut pending = added.to_vec();
        while let Some(index) = pending.pop()
            && proof.spend(1 + writer.parts.len() / 256)
        {
            if let Err(position) = writer.parts.binary_search(&index) {
                writer.parts.insert(position, index);
                writer.types &= self.get(index).types;
                for part in self.get(index).all(Role::Part) {
                    pending.push(part.index(index));
                }
            }
        }
        writer
    }

    fn flattened(&self, proof: &mut Proof, schemas: &[usize]) -> WriterValues {
        self.narrowed(proof, &[], schemas, ANY)
    }

    fn intern(&mut self, proof: &mut Proof, writer: WriterValues) -> usize {
        if let Some(index) = self.indexes.get(&writer) {
            return *index;
        }
        proof.spend(8);
        let writer = Rc::new(writer);
        self.indexes.insert(writer.clone(), self.writers.len());
        self.writers.push(writer);
        self.writers.len() - 1
    }

    fn accepts(
        &mut self,
        proof: &mut Proof,
        reader: usize,
        written: &[usize],
        types: Types,
    ) -> Goal {
        let writer = self.narrowed(proof, &[], written, types);
        (ACCEPTS, reader, self.intern(proof, writer))
    }

    /// Compares the schemas of a property or an item.
    fn require(
        &mut self,
        proof: &mut Proof<'a>,
        segment: &'a str,
        reader: usize,
        written: &[usize],
    ) {
        let goal = self.accepts(proof, reader, written, ANY);
        let reason = match written {
            [] => "the reader restricts this, but the writer is open and allows any value here",
            _ => "",
        };
        proof.require_any(segment, &[goal], reason);
    }

    fn examine(&mut self, proof: &mut Proof<'a>, (kind, reader, other): Goal) {
        proof.spend(self.get(reader).cost);
        match kind {
            SAME => return self.same(proof, reader, other),
            CONDITION => return self.condition(proof, reader, other),
            _ => {}
        }
        let writer = self.writers[other].clone();
        proof.spend(writer.parts.len());
        match kind {
            _ if writer.types == 0 => {}
            ACCEPTS => {
                let mut alternatives = Vec::new();
                for part in &writer.parts {
                    if self.looks_same(proof, reader, *part) {
                        alternatives.push((SAME, reader, *part));
                    }
                }
                alternatives.push((PARTS, reader, other));
                proof.require_any("", &alternatives, "");
            }
            PARTS => {
                for part in self.get(reader).all(Role::Part) {
                    proof.require("", (ACCEPTS, part.index(reader), other));
                }
                self.require_keywords(proof, reader, other);
            }
            CASES => self.cases(proof, reader, &writer),
            _ if self.get(reader).has(Role::Branch) => self.any_branch(proof, reader, other),
            _ => self.keywords(proof, reader, &writer),
        }
    }

    /// Compares all but the content of the children.
    fn looks_same(&self, proof: &mut Proof, left: usize, right: usize) -> bool {
        let (left, right) = (self.get(left), self.get(right));
        let mut children = left.children.iter().zip(&right.children);
        (left.types, left.is_one_of, left.children.len())
            == (right.types, right.is_one_of, right.children.len())
            && proof.spend(left.cost)
            && (&left.values, &left.bounds, &left.required)
                == (&right.values, &right.bounds, &right.required)
            && children.all(|(left, right)| left.role == right.role && left.name == right.name)
    }

    fn same(&self, proof: &mut Proof, left: usize, right: usize) {
        if !self.looks_same(proof, left, right) {
            return proof.fail("", format_args!("the subschemas differ"));
        }
        for (one, other) in self
            .get(left)
            .children
            .iter()
            .zip(&self.get(right).children)
        {
            proof.require("", (SAME, one.index(left), other.index(right)));
        }
    }

    /// The position of the first `anyOf` or `oneOf` among the parts.
    fn choice(&self, writer: &WriterValues) -> Option<usize> {
        writer
            .parts
            .iter()
            .position(|part| self.get(*part).has(Role::Branch))
    }

    fn require_keywords(&self, proof: &mut Proof, reader: usize, index: usize) {
        let writer = &self.writers[index];
        let alternatives = [(KEYWORDS, reader, index), (CASES, reader, index)];
        let alternatives = match (self.get(reader).has(Role::Branch), self.choice(writer)) {
            (true, Some(_)) => &alternatives[1..],
            (false, Some(_)) => &alternatives[..],
            (true, None) if writer.types.count_ones() > 1 => &alternatives[..],
            (_, None) => &alternatives[..1],
        };
        proof.require_any("", alternatives, "");
    }

    fn cases(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        let Some(position) = self.choice(writer) else {
            for bit in (0..TYPE_NAMES.len()).filter(|bit| writer.types & 1 << bit != 0) {
                let case = self.narrowed(proof, &writer.parts, &[], 1 << bit);
                let case = self.intern(proof, case);
                proof.require("", (KEYWORDS, reader, case));
            }
            return;
        };
        let had_one_of = writer.parts.iter().any(|part| self.get(*part).is_one_of);
        let mut rest = writer.parts.clone();
        let choice = rest.remove(position);
        let branches = self.get(choice).all(Role::Branch);
        let is_counterpart = branches.len() == self.get(reader).children.len();
        if self.get(reader).is_one_of
            && !had_one_of
            && is_counterpart
            && self.may_overlap(proof, reader)
        {
            proof.fail("", format_args!("the writer's anyOf allows values that may match several branches of the reader's oneOf"));
        }
        for branch in branches {
            let case = self.narrowed(proof, &rest, &[branch.index(choice)], writer.types);
            let case = self.intern(proof, case);
            self.require_keywords(proof, reader, case);
        }
    }

    fn may_overlap(&self, proof: &mut Proof, choice: usize) -> bool {
        let mut seen = 0;
        self.get(choice).children.iter().any(|branch| {
            let types = self.flattened(proof, &[branch.index(choice)]).types;
            let overlaps = seen & types != 0;
            seen |= types;
            overlaps
        })
    }

    fn any_branch(&self, proof: &mut Proof, reader: usize, index: usize) {
        let writer = &self.writers[index];
        let (mut alternatives, mut counterpart) = (Vec::new(), None);
        for branch in &self.get(reader).children {
            let branch = branch.index(reader);
            let hint = &self.get(branch).hint;
            if !proof.spend(writer.parts.len() * (1 + hint.len() / 256)) {
                return;
            }
            if self.flattened(proof, &[branch]).types & writer.types != 0 {
                alternatives.push((ACCEPTS, branch, index));
                if !hint.is_empty()
                    && writer
                        .parts
                        .iter()
                        .any(|part| self.get(*part).hint == *hint)
                {
                    counterpart = alternatives.last().copied();
                }
            }
        }
        let mut reason = String::new();
        if let Some(goal) = counterpart {
            // It is tried first, and it explains a failure.
            alternatives.insert(0, goal);
            alternatives.push(goal);
        } else if alternatives.len() != 1 {
            reason = format!(
                "no branch of the reader accepts all of the writer's values of type {}",
                type_name(writer.types)
            );
        }
        proof.require_any("", &alternatives, &reason);
    }

    fn keywords(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        let own = self.get(reader);
        if own.types == 0 {
            return proof.fail(
                "",
                format_args!("the writer allows a value here, but the reader does not"),
            );
        }
        if writer.types & !own.types != 0 {
            return proof.fail(
                "",
                format_args!(
                    "the writer allows the type {}, but the reader does not",
                    type_name(writer.types & !own.types)
                ),
            );
        }
        for part in &writer.parts {
            if !proof.spend(self.get(*part).cost + own.cost) {
                return;
            }
        }
        if let Some(values) = &own.values {
            self.values(proof, values, writer);
        }
        for bound in &own.bounds {
            let implies = |part: &usize| {
                self.get(*part)
                    .bounds
                    .iter()
                    .any(|written| bound.follows_from(written))
            };
            if !bound.holds_for(writer.types) && !writer.parts.iter().any(implies) {
                proof.fail(
                    "",
                    format_args!(
                        "the writer does not guarantee the reader's {} of {:.100}",
                        bound.keyword, bound.value
                    ),
                );
            }
        }
        self.logic(proof, reader, writer);
        if writer.types & OBJECT != 0 {
            self.presence(proof, reader, writer);
            self.named_properties(proof, reader, writer);
            self.other_properties(proof, reader, writer);
        }
        if writer.types & ARRAY != 0 {
            self.items(proof, reader, writer);
            self.contains(proof, reader, writer);
        }
    }

    fn values(&self, proof: &mut Proof, accepted: &[String], writer: &WriterValues) {
        let lists = || {
            writer
                .parts
                .iter()
                .filter_map(|part| self.get(*part).values.as_ref())
        };
        let mut check = |value: &str| {
            if !has(accepted, value)
                && proof.spend(writer.parts.len())
                && lists().all(|list| has(list, value))
            {
                proof.fail(
                    "",
                    format_args!(
                        "the writer allows the value {value:.100}, but the reader does not"
                    ),
                );
            }
        };
        if let Some(values) = lists().next() {
            values.iter().for_each(|value| check(value));
        } else if writer.types & !(NULL | BOOLEAN) == 0 {
            for (value, types) in [("null", NULL), ("false", BOOLEAN), ("true", BOOLEAN)] {
                if writer.types & types != 0 {
                    check(value);
                }
            }
        } else {
            proof.fail(
                "",
                format_args!("the reader accepts only listed values, but the writer allows others"),
            );
        }
    }

    /// Checks `not` and `if`.
    fn logic(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        if let Some(refused) = self.child(reader, Role::Not, "")
            && self.flattened(proof, &[refused]).types & writer.types != 0
        {
            let mut alternatives = Vec::new();
            for excluded in self.children(proof, &writer.parts, Role::Not, "") {
                alternatives.push(self.accepts(proof, excluded, &[refused], writer.types));
            }
            proof.require_any(
                "",
                &alternatives,
                "the reader's \"not\" may refuse values that the writer allows",
            );
        }
        let own = self.get(reader);
        if own.has(Role::If) && (own.has(Role::Then) || own.has(Role::Else)) {
            let mut alternatives = Vec::new();
            for part in writer
                .parts
                .iter()
                .filter(|part| self.get(**part).has(Role::If))
            {
                alternatives.push((CONDITION, reader, *part));
            }
            proof.require_any(
                "",
                &alternatives,
                "the reader's if, then and else may refuse values that the writer allows",
            );
        }
    }

    fn condition(&mut self, proof: &mut Proof<'a>, reader: usize, writer: usize) {
        for role in [Role::If, Role::Then, Role::Else] {
            match (self.child(reader, role, ""), self.child(writer, role, "")) {
                (Some(read), Some(written)) if role == Role::If => {
                    proof.require("", (SAME, read, written))
                }
                (Some(read), written) => self.require(proof, "", read, written.as_slice()),
                (None, _) => {}
            }
        }
    }

    /// Checks which properties an object must and may have.
    fn presence(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        for name in &self.get(reader).required {
            if writer
                .parts
                .iter()
                .any(|part| has(&self.get(*part).required, name))
            {
                continue;
            }
            let property =
                self.flattened(proof, self.child(reader, Role::Property, name).as_slice());
            if !property
                .parts
                .iter()
                .any(|part| self.get(*part).has_default)
            {
                proof.fail(name, format_args!("the reader requires this property and has no default, but the writer may omit it"));
            }
        }
        for dependency in self.get(reader).all(Role::Dependency) {
            let trigger = self.property(proof, &writer.parts, &dependency.name, false);
            if self.flattened(proof, &trigger).types != 0 {
                let written =
                    self.children(proof, &writer.parts, Role::Dependency, &dependency.name);
                let case = self.narrowed(proof, &writer.parts, &written, OBJECT);
                let case = self.intern(proof, case);
                proof.require("", (ACCEPTS, dependency.index(reader), case));
            }
        }
        if let Some(names) = self.child(reader, Role::PropertyNames, "") {
            let written = self.children(proof, &writer.parts, Role::PropertyNames, "");
            let goal = self.accepts(proof, names, &written, STRING);
            proof.require_any(
                "",
                &[goal],
                "the reader's propertyNames may refuse names that the writer allows",
            );
        }
    }

    /// The subschemas that apply to a property. In doubt, one applies for the reader and not for the writer.
    fn property(
        &mut self,
        proof: &mut Proof,
        parents: &[usize],
        name: &str,
        is_reader: bool,
    ) -> Vec<usize> {
        let mut found = Vec::new();
        for &parent in parents {
            if !proof.spend_on(name) {
                break;
            }
            let declared = self.child(parent, Role::Property, name);
            found.extend_from_slice(declared.as_slice());
            let mut is_covered = declared.is_some();
            for pattern in self.get(parent).all(Role::PatternProperty) {
                let is_match = self.matcher.is_match(proof, &pattern.name, name);
                is_covered |= is_match.unwrap_or(!is_reader);
                if is_match.unwrap_or(is_reader) {
                    found.push(pattern.index(parent));
                }
            }
            if !is_covered
                && let Some(rest) = self.rest(proof, parent, Role::OtherProperties, is_reader)
            {
                // Unlike `additionalProperties`, `unevaluatedProperties` sees the properties of the parts.
                if !self.get(parent).has(Role::OtherProperties) {
                    let parts = self.flattened(proof, &[parent]).parts;
                    is_covered = !self
                        .children(proof, &parts, Role::Property, name)
                        .is_empty();
                }
                if !is_covered {
                    found.push(rest);
                }
            }
        }
        found
    }

    /// The subschema of the other properties or items, or else of the unevaluated ones. The latter counts for a writer
    /// only if it is clear what is evaluated.
    fn rest(&self, proof: &mut Proof, parent: usize, role: Role, is_reader: bool) -> Option<usize> {
        if let Some(rest) = self.child(parent, role, "") {
            return Some(rest);
        }
        let role = if role == Role::OtherItems {
            Role::UnevaluatedItems
        } else {
            Role::UnevaluatedProperties
        };
        let rest = self.child(parent, role, "")?;
        let parts = self.flattened(proof, &[parent]).parts;
        let is_clear = |part: &usize| {
            proof.spend(self.get(*part).children.len() / 8)
                && self
                    .get(*part)
                    .children
                    .iter()
                    .all(|child| match child.role {
                        Role::Part | Role::Property | Role::PropertyNames | Role::Not => true,
                        Role::Branch | Role::If | Role::Dependency | Role::Contains => false,
                        _ => *part == parent,
                    })
        };
        (is_reader || parts.iter().all(is_clear)).then_some(rest)
    }

    /// Checks the properties that either side declares.
    fn named_properties(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        for &owner in [reader].iter().chain(&writer.parts) {
            for property in self.get(owner).all(Role::Property) {
                let name = &property.name;
                if owner != reader && self.child(reader, Role::Property, name).is_some() {
                    continue;
                }
                for read in self.property(proof, &[reader], name, true) {
                    let written = self.property(proof, &writer.parts, name, false);
                    self.require(proof, name, read, &written);
                }
            }
        }
    }

    /// Checks the properties that neither side declares. Two different patterns may match the same names.
    fn other_properties(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        let (mut owner, mut patterns, mut rest) = (0, &[][..], None);
        for &part in &writer.parts {
            if let Some(found) = self.rest(proof, part, Role::OtherProperties, false)
                && (rest.is_none() || self.get(found).types == 0)
            {
                (owner, patterns, rest) =
                    (part, self.get(part).all(Role::PatternProperty), Some(found));
            }
        }
        for pattern in self.get(reader).all(Role::PatternProperty) {
            let (name, read) = (&pattern.name, pattern.index(reader));
            let written = self.children(proof, &writer.parts, Role::PatternProperty, name);
            if !written.is_empty() {
                self.require(proof, name, read, &written);
            } else if proof.spend(patterns.len()) {
                self.require(proof, name, read, rest.as_slice());
                for other in patterns
                    .iter()
                    .filter(|other| may_share_names(name, &other.name))
                {
                    self.require(proof, name, read, &[other.index(owner)]);
                }
            }
        }
        if let Some(read) = self.rest(proof, reader, Role::OtherProperties, true) {
            self.require(proof, "*", read, rest.as_slice());
            for pattern in patterns {
                if self
                    .child(reader, Role::PatternProperty, &pattern.name)
                    .is_none()
                {
                    self.require(proof, &pattern.name, read, &[pattern.index(owner)]);
                }
            }
        }
    }

    fn item(
        &self,
        proof: &mut Proof,
        parent: usize,
        position: usize,
        is_reader: bool,
    ) -> Option<usize> {
        match self.get(parent).all(Role::Item).get(position) {
            Some(item) => Some(item.index(parent)),
            None => self.rest(proof, parent, Role::OtherItems, is_reader),
        }
    }

    fn items(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        let (mut listed, mut length_max) = (self.get(reader).all(Role::Item).len(), usize::MAX);
        for part in &writer.parts {
            listed = listed.max(self.get(*part).all(Role::Item).len());
            let limit = self
                .get(*part)
                .bound("maxItems")
                .and_then(|limit| limit.parse().ok());
            length_max = length_max.min(limit.unwrap_or(usize::MAX));
        }
        // The position after the listed ones stands for all others.
        for position in 0..length_max.min(listed + 1) {
            if proof.spend(writer.parts.len())
                && let Some(read) = self.item(proof, reader, position, true)
            {
                let mut written = Vec::new();
                for part in &writer.parts {
                    written.extend_from_slice(self.item(proof, *part, position, false).as_slice());
                }
                self.require(proof, "*", read, &written);
            }
        }
    }

    fn contains(&mut self, proof: &mut Proof<'a>, reader: usize, writer: &WriterValues) {
        let Some(read) = self.child(reader, Role::Contains, "") else {
            return;
        };
        let is_at_most = |left, right| compare(left, right).is_some_and(|order| order.is_le());
        let least = |schema: &'a Subschema| schema.bound("minContains").unwrap_or("1");
        let mut alternatives = Vec::new();
        for &part in &writer.parts {
            let (own, other) = (self.get(reader), self.get(part));
            if let Some(written) = self.child(part, Role::Contains, "")
                && is_at_most(least(own), least(other))
            {
                match (own.bound("maxContains"), other.bound("maxContains")) {
                    (None, _) => alternatives.push(self.accepts(proof, read, &[written], ANY)),
                    (Some(own), Some(other)) if is_at_most(other, own) => {
                        alternatives.push((SAME, read, written))
                    }
                    _ => {}
                }
            }
        }
        proof.require_any(
            "",
            &alternatives,
            "the reader's \"contains\" may refuse arrays that the writer allows",
        );
    }
}

#[inline(never)]
fn has(sorted: &[String], text: &str) -> bool {
    sorted
        .binary_search_by(|other| other.as_str().cmp(text))
        .is_ok()
}

/// Names one of the types.
fn type_name(types: Types) -> &'static str {
    TYPE_NAMES[types.checked_ilog2().unwrap_or(0) as usize]
}
