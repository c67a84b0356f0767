//! `logctl acl`: creates, lists and deletes ACLs.
//!
//! The ACLs that a producer or a consumer needs on a resource take one option. Deleted ACLs are
//! always shown.

use clap::{Args, Subcommand, ValueEnum, builder::PossibleValuesParser, builder::TypedValueParser};
use logctl_common::confirm;
use logctl_common::context::Context;
use logctl_common::failure::{Exit, Failure};
use logctl_common::output::{Printable, Table, count};
use logd_client_core::{Acl, Operation, ResourceKind, raw};
use logd_client_tools::principal::without_stray_space;
use serde::Serialize;

use crate::object::location;

#[derive(Debug, Subcommand)]
pub enum Action {
    /// Add allow ACLs for a principal
    Allow(AclOptions),
    /// Add deny ACLs for a principal; a deny overrides any allow
    Deny(AclOptions),
    /// List ACLs, including the prefixed and wildcard ACLs that cover a given name
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        filter: Filter,
        /// Match resource names exactly as they are printed: `orders.eu` then does not select `orders*` or `*`
        #[arg(long)]
        exact: bool,
    },
    /// Delete all ACLs that match the filters
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        filter: Filter,
        /// Also delete the prefixed and wildcard ACLs that cover a name, although they apply to other resources too
        #[arg(long)]
        covering: bool,
        /// Match resource names exactly as `acl list` prints them, which is the default
        #[arg(long, conflicts_with = "covering")]
        exact: bool,
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
}

/// `orders*` stands for all names that begin so, `*` for all.
#[derive(Debug, Args)]
pub struct AclOptions {
    /// Principal: `User:ann` (SASL), `User:CN=ann` (mTLS) or `User:*` (all users)
    principal: String,
    /// Accept a principal whose name begins or ends with a space
    #[arg(long)]
    verbatim_principal: bool,
    /// Topic to produce to (Write). In every resource name, `orders*` is a prefix and `*` is a wildcard
    #[arg(long, value_name = "TOPIC")]
    produce: Vec<String>,
    /// Topic to consume from (Read)
    #[arg(long, value_name = "TOPIC")]
    consume: Vec<String>,
    /// Consumer group to join (Read)
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    /// Transactional ids that the producer uses (Write, which implies Describe)
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Node of the ZooKeeper tree, with everything below it (all operations, or those of --operation)
    #[arg(long, value_name = "PATH", value_parser = Subtree::parse)]
    tree: Vec<Subtree>,
    /// S3 bucket (without --operation, `allow` grants Read and Write, and `deny` denies All)
    #[arg(long, value_name = "BUCKET", value_parser = bucket_resource)]
    bucket: Vec<String>,
    /// Subject of the schema registry (without --operation, `allow` grants Read and Write, and `deny` denies All)
    #[arg(long, value_name = "SUBJECT", value_parser = subject_resource)]
    subject: Vec<String>,
    /// Subject whose schemas may be read but not registered (Read), as a consumer needs
    #[arg(long, value_name = "SUBJECT", value_parser = subject_resource)]
    read_subject: Vec<String>,
    /// Operations on the resources given by --topic, --on-group, --on-transactional-id, --on-cluster, --tree, --bucket and
    /// --subject
    #[arg(long, value_delimiter = ',', value_parser = operation())]
    operation: Vec<Operation>,
    /// Apply --operation to this topic
    #[arg(long, value_name = "TOPIC", requires = "operation")]
    topic: Vec<String>,
    /// Apply --operation to this consumer group
    #[arg(long, value_name = "GROUP", requires = "operation")]
    on_group: Vec<String>,
    /// Apply --operation to this transactional id
    #[arg(long, value_name = "ID", requires = "operation")]
    on_transactional_id: Vec<String>,
    /// Apply --operation to the cluster resource
    #[arg(long, requires = "operation")]
    on_cluster: bool,
    /// Client IP address that the ACLs apply to, or a CIDR range such as 10.0.0.0/24
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: String,
}

#[derive(Debug, Default, Args)]
pub struct Filter {
    /// Only ACLs of this principal
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Option<String>,
    /// Only ACLs on this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only ACLs on this consumer group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Only ACLs on this transactional id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Only ACLs on this node of the ZooKeeper tree or on all its children
    #[arg(long, value_name = "PATH", value_parser = Subtree::parse)]
    tree: Option<Subtree>,
    /// Only ACLs on this S3 bucket
    #[arg(long, value_name = "BUCKET", value_parser = bucket_resource)]
    bucket: Option<String>,
    /// Only ACLs on this subject of the schema registry
    #[arg(long, value_name = "SUBJECT", value_parser = subject_resource)]
    subject: Option<String>,
    /// Only ACLs on the cluster resource
    #[arg(long)]
    on_cluster: bool,
    /// Only ACLs with one of these operations
    #[arg(long, value_delimiter = ',', value_parser = operation())]
    operation: Vec<Operation>,
    /// Only ACLs with this permission type
    #[arg(long, value_enum)]
    permission: Option<Permission>,
    /// Only ACLs with exactly this host; an address does not select the ranges that contain it
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Permission {
    Allow,
    Deny,
}

/// Brokers read topic ACLs whose names start with this as ACLs of the ZooKeeper tree.
pub const TREE_PREFIX: &str = "tree:";

/// Brokers read topic ACLs whose names start with this as ACLs of S3 buckets.
pub const BUCKET_PREFIX: &str = "bucket:";

/// Brokers read topic ACLs whose names start with this as ACLs of the schema registry's subjects.
pub const SUBJECT_PREFIX: &str = "subject:";

/// A `--subject` argument, as the name pattern of its ACLs.
fn subject_resource(name: &str) -> Result<String, &'static str> {
    match name {
        "" => Err("expected a subject, a prefix such as `orders*`, or `*`"),
        _ => Ok(format!("{SUBJECT_PREFIX}{name}")),
    }
}

/// A `--bucket` argument, as the name pattern of its ACLs.
fn bucket_resource(text: &str) -> Result<String, String> {
    let name = match text.strip_suffix('*') {
        Some(start) if start.chars().all(location::is_bucket_char) => text.to_owned(),
        _ => location::bucket(text)?,
    };
    Ok(format!("{BUCKET_PREFIX}{name}"))
}

/// Whether a broker applies this ACL to resources with this prefix. It ignores allows that do not start with it.
fn applies_within(acl: &Acl, prefix: &str) -> bool {
    acl.kind == ResourceKind::Topic && (!acl.allowed || acl.name.starts_with(prefix))
}

/// A `--tree` argument, as the name patterns of its ACLs.
#[derive(Clone, Debug)]
struct Subtree(Vec<String>);

impl Subtree {
    /// `/a` takes two patterns, because the prefix `/a` alone would also cover `/ab`.
    fn parse(path: &str) -> Result<Self, &'static str> {
        if !path.starts_with('/') || path.contains("//") {
            return Err("write an absolute path, such as /solr");
        }
        let name = format!("{TREE_PREFIX}{}", path.trim_end_matches('/'));
        Ok(Self(match path {
            "/" => vec![format!("{name}/*")],
            _ if name.ends_with('*') => vec![name],
            _ => vec![name.clone(), format!("{name}/*")],
        }))
    }

    fn selects(&self, acl: &Acl, exact: bool) -> bool {
        applies_within(acl, TREE_PREFIX) && self.0.iter().any(|name| matches_name(acl, name, exact))
    }
}

fn matches_name(acl: &Acl, name: &str, exact: bool) -> bool {
    match acl.is_prefix {
        _ if exact => acl.pattern() == name,
        true => name.starts_with(&acl.name),
        false => acl.name == name || acl.name == "*",
    }
}

fn operation() -> impl TypedValueParser<Value = Operation> {
    let names = Operation::ALL.iter().map(|operation| operation.name());
    PossibleValuesParser::new(names).try_map(|name| {
        let found = Operation::ALL.iter().find(|known| known.name() == name);
        found.copied().ok_or("no operation")
    })
}

impl AclOptions {
    /// In Kafka's tools and in rpk, `--operation` also applies to `--group` and `--transactional-id`. A command is refused if
    /// it could grant more, or deny something else, than its author meant.
    fn check_shorthands(&self, allows: bool) -> Result<(), Failure> {
        let given = &self.operation;
        for (names, option, implied) in [
            (&self.group, "group", Operation::Read),
            (&self.transactional_id, "transactional-id", Operation::Write),
        ] {
            let is_unambiguous = given.iter().all(|operation| *operation == implied)
                || allows && (given.contains(&implied) || given.contains(&Operation::All));
            if !names.is_empty() && !is_unambiguous {
                let implied = implied.name();
                let failure = Failure::usage(format!(
                    "--operation does not apply to --{option}, which always means {implied}"
                ));
                return Err(failure.hint(format!(
                    "use --on-{option} to apply --operation to it, or give --{option} in a command of its own"
                )));
            }
        }
        Ok(())
    }

    fn lets_consumer_register(&self) -> bool {
        let only_consumes = !self.consume.is_empty() && self.produce.is_empty();
        only_consumes && !self.subject.is_empty() && self.operation.is_empty()
    }

    /// `deny --consume T --operation all` would deny only Read.
    fn check_operations_apply(&self) -> Result<(), Failure> {
        let acls = self.acls(&[]);
        let is_used = |given: &Operation| acls.iter().any(|acl| acl.operation == *given);
        match self.operation.iter().all(is_used) {
            true => Ok(()),
            false => Err(Failure::usage(
                "--operation has no effect without --topic, --on-group, --on-transactional-id, --on-cluster, --tree, --bucket or --subject",
            )),
        }
    }

    fn check_principal(&self) -> Result<(), Failure> {
        let Some(meant) = without_stray_space(&self.principal).filter(|_| !self.verbatim_principal)
        else {
            return Ok(());
        };
        let message = format!(
            "principal {:?} has a space around its name, so it is not {meant:?}",
            self.principal
        );
        Err(Failure::usage(message)
            .hint("remove the space, or pass --verbatim-principal if the user's name has it"))
    }

    /// `defaults` are the operations of `--bucket` and `--subject` without `--operation`.
    fn acls(&self, defaults: &[Operation]) -> Vec<Acl> {
        let shorthands = [
            (&self.produce, ResourceKind::Topic, Operation::Write),
            (&self.consume, ResourceKind::Topic, Operation::Read),
            (&self.group, ResourceKind::Group, Operation::Read),
            (&self.read_subject, ResourceKind::Topic, Operation::Read),
            (
                &self.transactional_id,
                ResourceKind::TransactionalId,
                Operation::Write,
            ),
        ];
        let shorthand_acls = shorthands.into_iter().flat_map(|(names, kind, operation)| {
            names
                .iter()
                .map(move |name| (operation, kind, name.as_str()))
        });
        let cluster = self.on_cluster.then_some("");
        let topics = self
            .topic
            .iter()
            .map(|name| (ResourceKind::Topic, name.as_str()));
        let groups = self
            .on_group
            .iter()
            .map(|name| (ResourceKind::Group, name.as_str()));
        let ids = self.on_transactional_id.iter();
        let ids = ids.map(|id| (ResourceKind::TransactionalId, id.as_str()));
        let named: Vec<_> = topics
            .chain(groups)
            .chain(ids)
            .chain(cluster.map(|name| (ResourceKind::Cluster, name)))
            .collect();
        let single = self.operation.iter().flat_map(|operation| {
            let named = named.iter();
            named.map(|(kind, name)| (*operation, *kind, *name))
        });
        let tree_operations = match self.operation.as_slice() {
            [] => &[Operation::All],
            given => given,
        };
        let tree = tree_operations.iter().flat_map(|operation| {
            let names = self.tree.iter().flat_map(|subtree| &subtree.0);
            names.map(|name| (*operation, ResourceKind::Topic, name.as_str()))
        });
        let operations = match self.operation.as_slice() {
            [] => defaults,
            given => given,
        };
        let buckets_and_subjects = operations.iter().flat_map(|operation| {
            let names = self.bucket.iter().chain(&self.subject);
            names.map(|name| (*operation, ResourceKind::Topic, name.as_str()))
        });
        let all = shorthand_acls
            .chain(single)
            .chain(tree)
            .chain(buckets_and_subjects)
            .map(|(operation, kind, name)| {
                Acl::allow(&self.principal, operation, kind, name).from_host(&self.host)
            });
        all.collect()
    }
}

impl Filter {
    fn matches(&self, acl: &Acl, exact: bool) -> bool {
        self.matches_resource(acl, exact)
            && self.principal.as_ref().is_none_or(|p| *p == acl.principal)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self
                .permission
                .is_none_or(|p| (p == Permission::Allow) == acl.allowed)
            && (self.operation.is_empty() || self.operation.contains(&acl.operation))
    }

    fn matches_resource(&self, acl: &Acl, exact: bool) -> bool {
        let names = [
            &self.topic,
            &self.group,
            &self.transactional_id,
            &self.bucket,
            &self.subject,
        ];
        if !self.on_cluster && self.tree.is_none() && names.iter().all(|name| name.is_none()) {
            return true;
        }
        if self
            .tree
            .as_ref()
            .is_some_and(|tree| tree.selects(acl, exact))
        {
            return true;
        }
        for (name, prefix) in [
            (&self.bucket, BUCKET_PREFIX),
            (&self.subject, SUBJECT_PREFIX),
        ] {
            if let Some(name) = name
                && applies_within(acl, prefix)
                && matches_name(acl, name, exact)
            {
                return true;
            }
        }
        let name = match acl.kind {
            ResourceKind::Topic => &self.topic,
            ResourceKind::Group => &self.group,
            ResourceKind::TransactionalId => &self.transactional_id,
            ResourceKind::Cluster => return self.on_cluster,
            _ => return false,
        };
        name.as_ref()
            .is_some_and(|name| matches_name(acl, name, exact))
    }
}

#[derive(Debug, Serialize)]
struct AclRow {
    principal: String,
    permission: &'static str,
    operation: &'static str,
    resource: &'static str,
    name: String,
    host: String,
}

#[derive(Debug, Serialize)]
#[serde(transparent)]
struct AclList(Vec<AclRow>);

impl AclList {
    fn new(acls: &[Acl]) -> Self {
        let rules = acls.iter().map(|acl| AclRow {
            principal: acl.principal.clone(),
            permission: if acl.allowed { "allow" } else { "deny" },
            operation: acl.operation.name(),
            resource: acl.kind.name(),
            name: acl.pattern(),
            host: acl.host.clone(),
        });
        Self(rules.collect())
    }
}

impl Printable for AclList {
    fn table(&self) -> String {
        let mut table = Table::new(&[
            "PRINCIPAL",
            "PERMISSION",
            "OPERATION",
            "RESOURCE",
            "NAME",
            "HOST",
        ]);
        for rule in &self.0 {
            table.row([
                rule.principal.clone(),
                rule.permission.to_owned(),
                rule.operation.to_owned(),
                rule.resource.to_owned(),
                rule.name.clone(),
                rule.host.clone(),
            ]);
        }
        table.render()
    }
}

pub async fn run(context: &Context, action: Action) -> Result<Exit, Failure> {
    if let Action::Allow(options) | Action::Deny(options) = &action {
        options.check_shorthands(matches!(action, Action::Allow(_)))?;
        options.check_operations_apply()?;
        options.check_principal()?;
    }
    match action {
        Action::Allow(options) => {
            if options.lets_consumer_register() {
                let failure = Failure::usage(
                    "--subject also grants Write, so this consumer could register schemas",
                );
                return Err(failure
                    .hint("use --read-subject to grant only Read, or add --operation read,write"));
            }
            add(context, options.acls(&[Operation::Read, Operation::Write])).await
        }
        Action::Deny(options) => {
            let acls = options.acls(&[Operation::All]);
            add(context, acls.into_iter().map(Acl::denied).collect()).await
        }
        Action::List { filter, exact } => {
            let mut found = context.connect().await?.admin().describe_acls().await?;
            found.retain(|acl| filter.matches(acl, exact));
            context.out.show(&AclList::new(&found))?;
            Ok(Exit::Done)
        }
        Action::Delete {
            filter,
            covering,
            exact,
            yes,
        } => delete(context, &filter, exact || !covering, yes).await,
    }
}

async fn add(context: &Context, acls: Vec<Acl>) -> Result<Exit, Failure> {
    if acls.is_empty() {
        let failure = Failure::usage("no resource was given");
        return Err(failure.hint(
            "most clients need --produce TOPIC, or --consume TOPIC and --group GROUP; transactions also need \
             --transactional-id ID",
        ));
    }
    let admin = context.connect().await?.admin();
    let created = admin.create_acls(&acls).await;
    created.inspect_err(|_| warn_of_partial_change(context, &acls))?;
    context.out.show(&AclList::new(&acls))?;
    Ok(Exit::Done)
}

fn warn_of_partial_change(context: &Context, acls: &[Acl]) {
    if acls.len() > raw::ACLS_PER_REQUEST {
        let text = "the change takes several requests, and may be partly made; run the command again to continue";
        context.out.warn(text);
    }
}

async fn delete(
    context: &Context,
    filter: &Filter,
    exact: bool,
    yes: bool,
) -> Result<Exit, Failure> {
    confirm::require_terminal_or_yes(yes, "deleting")?;
    let mut all = context.connect().await?.admin().describe_acls().await?;
    all.retain(|acl| filter.matches(acl, false) || filter.matches(acl, true));
    let (found, covering): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|acl| filter.matches(acl, exact));
    let kept = (!covering.is_empty()).then(|| {
        let acls = count(covering.len() as u64, "prefixed or wildcard ACL");
        format!("the name is still covered by {acls}; --covering also deletes those")
    });
    if found.is_empty() {
        let failure = Failure::not_found("there is no such ACL");
        return Err(match kept {
            Some(kept) => failure.hint(kept),
            None => failure,
        });
    }
    let shown = AclList::new(&found);
    if !yes && !confirm::prompt(&shown.table(), confirm::DELETE)? {
        context.out.note("nothing was deleted");
        return Ok(Exit::Failed);
    }
    let deleted = context.connect().await?.admin().delete_acls(&found).await;
    deleted.inspect_err(|_| warn_of_partial_change(context, &found))?;
    context.out.show(&shown)?;
    let many = count(found.len() as u64, "ACL");
    context.out.note(&format!("deleted {many}"));
    if let Some(kept) = kept {
        context.out.note(&kept);
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::Parser;

    fn parse(line: &str) -> AclOptions {
        let words = ["logctl", "acl", "allow"]
            .into_iter()
            .chain(line.split(' '));
        let command = Cli::try_parse_from(words).unwrap().command;
        let crate::cli::Command::Acl {
            action: Action::Allow(options),
        } = command
        else {
            panic!("another command");
        };
        options
    }

    fn acls(line: &str) -> Vec<(Operation, ResourceKind, String)> {
        let acls = parse(line).acls(&[Operation::Read]).into_iter();
        acls.map(|acl| (acl.operation, acl.kind, acl.pattern()))
            .collect()
    }

    #[test]
    fn shorthands_and_explicit_operations_both_produce_acls() {
        use ResourceKind::{Cluster, Group, Topic};
        let shorthand_acls = acls("User:a --produce x* --consume y --group g");
        assert_eq!(
            shorthand_acls,
            [
                (Operation::Write, Topic, "x*".into()),
                (Operation::Read, Topic, "y".into()),
                (Operation::Read, Group, "g".into()),
            ]
        );
        let single = acls("User:a --operation alter,describe --topic x --on-cluster");
        assert_eq!(single.len(), 4);
        assert!(single.contains(&(Operation::Alter, Cluster, "kafka-cluster".into())));
    }

    #[test]
    fn a_consumer_can_get_a_subject_without_the_right_to_register() {
        let granted = acls("User:a --read-subject orders*");
        assert_eq!(
            granted,
            [(
                Operation::Read,
                ResourceKind::Topic,
                "subject:orders*".into()
            )]
        );
        for (line, registers) in [
            ("--consume t --subject s", true),
            ("--consume t --read-subject s", false),
            ("--consume t --subject s --operation read", false),
            ("--consume t --produce u --subject s", false),
        ] {
            assert_eq!(
                parse(&format!("User:a {line}")).lets_consumer_register(),
                registers,
                "{line}"
            );
        }
    }

    #[test]
    fn a_subtree_covers_its_root_and_descendants_but_no_sibling() {
        let names = |line| {
            Vec::from_iter(
                acls(line)
                    .into_iter()
                    .map(|(operation, _, name)| (operation, name)),
            )
        };
        let all = |name: &str| (Operation::All, name.to_owned());
        assert_eq!(
            names("User:a --tree /a"),
            [all("tree:/a"), all("tree:/a/*")]
        );
        assert_eq!(names("User:a --tree /a/"), names("User:a --tree /a"));
        assert_eq!(names("User:a --tree /job-*"), [all("tree:/job-*")]);
        assert_eq!(
            names("User:a --tree / --operation read"),
            [(Operation::Read, "tree:/*".to_owned())]
        );
        for path in ["", "a", "//", "/a//b"] {
            assert!(Subtree::parse(path).is_err(), "{path}");
        }
    }

    #[test]
    fn a_tree_filter_finds_the_acls_that_the_broker_applies() {
        let filter = Filter {
            tree: Subtree::parse("/a/b").ok(),
            ..Filter::default()
        };
        let allow = |name| Acl::allow("User:a", Operation::Read, ResourceKind::Topic, name);
        for (acl, applies, exact) in [
            (allow("tree:/a/b"), true, true),
            (allow("tree:/a/b/*"), true, true),
            (allow("tree:/a/*"), true, false),
            (allow("*").denied(), true, false),
            (allow("*"), false, false),
            (allow("t*"), false, false),
            (allow("tree:/a/bc"), false, false),
            (allow("tree:/a/b/c"), false, false),
        ] {
            let found = (filter.matches(&acl, false), filter.matches(&acl, true));
            assert_eq!(found, (applies, exact), "{acl:?}");
        }
    }

    #[test]
    fn a_filter_matches_the_prefixed_and_wildcard_acls_that_cover_a_name() {
        let filter = |topic: &str| Filter {
            topic: Some(topic.into()),
            ..Filter::default()
        };
        let acl = |kind, name| Acl::allow("User:a", Operation::Read, kind, name);
        assert!(filter("orders").matches(&acl(ResourceKind::Topic, "or*"), false));
        assert!(filter("orders").matches(&acl(ResourceKind::Topic, "*"), false));
        assert!(!filter("orders").matches(&acl(ResourceKind::Topic, "order"), false));
        assert!(!filter("orders").matches(&acl(ResourceKind::Group, "orders"), false));
    }
}
