//! DescribeAcls, CreateAcls and DeleteAcls.
//!
//! Filters match the same ACLs as in Kafka. Creating an existing ACL succeeds, and so does a
//! deletion that matches nothing. With `auth.acls = "off"`, ACLs can be neither listed nor changed,
//! as in Kafka without an authorizer. `access` evaluates ACLs, and `cluster` stores them.

use super::{RequestContext, Services, errors};
use logd_base::access::{
    Acl, AclFilter, Kind, NameFilter, Operation, Pattern, Permission, Resource, Rules,
};
use logd_proto::messages::create_acls_request::AclCreation;
use logd_proto::messages::create_acls_response::AclCreationResult;
use logd_proto::messages::delete_acls_request::DeleteAclsFilter;
use logd_proto::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use logd_proto::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use logd_proto::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse,
};
use logd_proto::{ErrorCode, StrBytes, message};
use std::sync::Arc;

/// The filter code that matches every value. The other codes are defined in `access`.
const ANY: i8 = 1;

/// The pattern filter that matches every ACL that applies to the name.
const MATCH: i8 = 2;

/// The matches of all filters of a DeleteAcls request. The response lists an ACL once for each filter that matches it, so
/// the limit on ACLs does not bound it.
const MATCHES_MAX: usize = 200_000;

/// A search yields after the filter with which it reaches this many comparisons.
const COMPARISONS_PER_YIELD: usize = 4_096;

/// Parsing a filter and seeking in an index count as this many comparisons.
const COMPARISONS_PER_FILTER: usize = 32;

/// An error code with its message.
type ApiError = (ErrorCode, String);

fn invalid(why: impl Into<String>) -> ApiError {
    (ErrorCode::InvalidRequest, why.into())
}

fn encode_error((code, why): ApiError) -> (i16, Option<StrBytes>) {
    (errors::to_wire(code), Some(why.into()))
}

fn check_permission(
    services: &Services,
    context: &RequestContext,
    operation: Operation,
) -> Result<(), ApiError> {
    if !services.has_acls() {
        let why = "this cluster has no authorizer: `auth.acls` is off";
        return Err((ErrorCode::SecurityDisabled, why.into()));
    }
    match services.may(context, operation, Resource::CLUSTER) {
        true => Ok(()),
        false => {
            let code = errors::denied(Kind::Cluster);
            Err((code, errors::cluster_denial_message(operation)))
        }
    }
}

pub fn describe(
    services: &Services,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    let requested = message!(DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter,
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter,
        host_filter: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    });
    let allowed = check_permission(services, context, Operation::Describe);
    match allowed.and_then(|()| filter(&requested)) {
        Ok(filter) => message!(DescribeAclsResponse {
            error_message: None,
            resources: by_resource(services.cluster.view().acls.find(&filter)),
        }),
        Err(refused) => {
            let (error_code, error_message) = encode_error(refused);
            message!(DescribeAclsResponse {
                error_code,
                error_message,
            })
        }
    }
}

/// Expects the ACLs to be sorted by resource.
fn by_resource<'a>(acls: impl Iterator<Item = &'a Acl>) -> Vec<DescribeAclsResource> {
    let mut last = None;
    let mut resources: Vec<DescribeAclsResource> = Vec::new();
    for acl in acls {
        let described = message!(AclDescription {
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        });
        let resource = (acl.kind, &acl.name, acl.pattern);
        match resources.last_mut().filter(|_| last == Some(resource)) {
            Some(same) => same.acls.push(described),
            None => resources.push(message!(DescribeAclsResource {
                resource_type: acl.kind.code(),
                resource_name: acl.name.as_str().into(),
                pattern_type: acl.pattern.code(),
                acls: vec![described],
            })),
        }
        last = Some(resource);
    }
    resources
}

/// The good ones are created together, whatever the others are.
pub async fn create(
    services: Arc<Services>,
    context: RequestContext,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let allowed = check_permission(&services, &context, Operation::Alter);
    let parsed = request.creations.iter().map(|creation| {
        allowed.clone()?;
        acl(creation)
    });
    let parsed: Vec<Result<Acl, ApiError>> = parsed.collect();
    let add: Vec<Acl> = parsed.iter().flatten().cloned().collect();
    let done = alter(&services, add.clone(), Vec::new()).await;
    if done.is_ok() {
        for acl in &add {
            context.audit_change(&format!("added an ACL: {acl}"));
        }
    }
    let results = parsed.into_iter().map(|parsed| {
        let done = parsed.and_then(|_| done.clone());
        let (error_code, error_message) = done.err().map_or((0, None), encode_error);
        message!(AclCreationResult {
            error_code,
            error_message,
        })
    });
    message!(CreateAclsResponse {
        results: results.collect()
    })
}

pub async fn delete(
    services: Arc<Services>,
    context: RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let allowed = check_permission(&services, &context, Operation::Alter);
    let state = services.cluster.view();
    let found = find_each(&state.acls, &request.filters, allowed).await;
    let remove: Vec<Acl> = distinct(&found);
    let done = alter(&services, Vec::new(), remove.clone()).await;
    if done.is_ok() {
        for acl in &remove {
            context.audit_change(&format!("deleted an ACL: {acl}"));
        }
    }
    let results = found.into_iter().map(|found| {
        let deleted = found.and_then(|found| done.clone().map(|()| found));
        match deleted {
            Ok(deleted) => message!(DeleteAclsFilterResult {
                error_message: None,
                matching_acls: deleted.into_iter().map(deleted_acl).collect(),
            }),
            Err(refused) => {
                let (error_code, error_message) = encode_error(refused);
                message!(DeleteAclsFilterResult {
                    error_code,
                    error_message,
                })
            }
        }
    });
    message!(DeleteAclsResponse {
        filter_results: results.collect()
    })
}

/// The ACLs that one filter matches, or why it is refused.
type Matches<'a> = Result<Vec<&'a Acl>, ApiError>;

/// Yields between filters, because each of them may need a scan. Beyond [`MATCHES_MAX`], it refuses them all.
async fn find_each<'a>(
    rules: &'a Rules,
    filters: &[DeleteAclsFilter],
    allowed: Result<(), ApiError>,
) -> Vec<Matches<'a>> {
    let mut found = Vec::with_capacity(filters.len());
    let (mut comparisons, mut total) = (0, 0);
    for requested in filters {
        let parsed = allowed.clone().and_then(|()| filter(requested));
        let matches = parsed.map(|parsed| find_counting(rules, &parsed, &mut comparisons));
        total += matches.as_ref().map_or(0, Vec::len);
        if total > MATCHES_MAX {
            let why = format!(
                "the filters have more than {MATCHES_MAX} matches together; send fewer filters that match the same ACLs"
            );
            return vec![Err(invalid(why)); filters.len()];
        }
        found.push(matches);
        comparisons += COMPARISONS_PER_FILTER;
        if comparisons >= COMPARISONS_PER_YIELD {
            comparisons = 0;
            tokio::task::yield_now().await;
        }
    }
    found
}

fn find_counting<'a>(
    rules: &'a Rules,
    filter: &AclFilter,
    comparisons: &mut usize,
) -> Vec<&'a Acl> {
    let mut matches = Vec::new();
    for acl in rules.candidates(filter) {
        *comparisons += 1;
        if filter.finds(acl) {
            matches.push(acl);
        }
    }
    matches
}

/// Each matched ACL once, in order.
fn distinct(found: &[Matches<'_>]) -> Vec<Acl> {
    let mut acls: Vec<&Acl> = found.iter().flatten().flatten().copied().collect();
    acls.sort_unstable();
    acls.dedup();
    acls.into_iter().cloned().collect()
}

fn deleted_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    message!(DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.kind.code(),
        resource_name: acl.name.as_str().into(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.as_str().into(),
        host: acl.host.as_str().into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    })
}

async fn alter(services: &Services, add: Vec<Acl>, remove: Vec<Acl>) -> Result<(), ApiError> {
    if add.is_empty() && remove.is_empty() {
        return Ok(());
    }
    let done = services.cluster.access.alter_acls(add, remove).await;
    done.map_err(|error| (errors::alter_access(&error), error.to_string()))
}

/// Decodes the wire code of an enum.
fn parse_code<T>(what: &str, code: i8, of: impl Fn(i8) -> Option<T>) -> Result<T, ApiError> {
    of(code).ok_or_else(|| invalid(format!("there is no {what} of number {code}")))
}

fn acl(creation: &AclCreation) -> Result<Acl, ApiError> {
    let acl = Acl {
        kind: parse_code("type of resource", creation.resource_type, Kind::from_code)?,
        name: creation.resource_name.to_string(),
        pattern: parse_code(
            "pattern",
            creation.resource_pattern_type,
            Pattern::from_code,
        )?,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: parse_code("operation", creation.operation, Operation::from_code)?,
        permission: parse_code(
            "permission",
            creation.permission_type,
            Permission::from_code,
        )?,
    };
    acl.check()
        .map_err(|mistake| invalid(mistake.to_string()))?;
    Ok(acl)
}

/// Decodes the code of a filter field. `None` matches any value.
fn parse_filter_code<T>(
    what: &str,
    code: i8,
    of: impl Fn(i8) -> Option<T>,
) -> Result<Option<T>, ApiError> {
    match code {
        ANY => Ok(None),
        code => parse_code(what, code, of).map(Some),
    }
}

fn filter(requested: &DeleteAclsFilter) -> Result<AclFilter, ApiError> {
    let name = requested
        .resource_name_filter
        .as_ref()
        .map(ToString::to_string);
    let name = match (requested.pattern_type_filter, name) {
        (MATCH, Some(name)) => NameFilter::Affecting(name),
        (MATCH, None) => NameFilter::AnyName(None),
        (code, name) => {
            let pattern = parse_filter_code("pattern", code, Pattern::from_code)?;
            match name {
                Some(name) => NameFilter::Exactly(pattern, name),
                None => NameFilter::AnyName(pattern),
            }
        }
    };
    let kind = requested.resource_type_filter;
    Ok(AclFilter {
        kind: parse_filter_code("type of resource", kind, Kind::from_code)?,
        name,
        principal: requested.principal_filter.as_ref().map(ToString::to_string),
        host: requested.host_filter.as_ref().map(ToString::to_string),
        operation: parse_filter_code("operation", requested.operation, Operation::from_code)?,
        permission: parse_filter_code(
            "permission",
            requested.permission_type,
            Permission::from_code,
        )?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn request_filter(pattern_type_filter: i8, name: Option<&str>) -> DeleteAclsFilter {
        message!(DeleteAclsFilter {
            resource_type_filter: ANY,
            resource_name_filter: name.map(StrBytes::from),
            pattern_type_filter,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        })
    }

    /// As many ACLs as one scan needs to reach a yield. They allow Read.
    fn many_acls() -> Rules {
        let numbered = |n: usize| Acl {
            kind: Kind::Topic,
            name: n.to_string(),
            pattern: Pattern::Literal,
            principal: "User:ann".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        (0..COMPARISONS_PER_YIELD).map(numbered).collect()
    }

    /// The result for `count` copies of a filter, and how often the search yielded.
    fn search(rules: &Rules, filter: DeleteAclsFilter, count: usize) -> (Vec<Matches<'_>>, usize) {
        let filters = vec![filter; count];
        let mut future = Box::pin(find_each(rules, &filters, Ok(())));
        let (mut context, mut yields) = (Context::from_waker(Waker::noop()), 0);
        loop {
            match future.as_mut().poll(&mut context) {
                Poll::Ready(found) => return (found, yields),
                Poll::Pending => yields += 1,
            }
        }
    }

    #[test]
    fn a_deletion_yields_after_each_scan_and_needs_none_for_a_name() {
        let rules = many_acls();
        let mut writers = request_filter(ANY, None);
        writers.operation = Operation::Write.code();
        let (found, yields) = search(&rules, writers, 10);
        assert_eq!((distinct(&found).len(), yields), (0, 10));
        let (found, yields) = search(&rules, request_filter(ANY, Some("7")), 10);
        assert_eq!((found.len(), distinct(&found).len(), yields), (10, 1, 0));
    }

    #[test]
    fn a_deletion_with_too_many_matches_deletes_nothing() {
        let rules = many_acls();
        let count = MATCHES_MAX / rules.len();
        let (found, _) = search(&rules, request_filter(ANY, None), count);
        assert!(found.iter().all(Result::is_ok));
        let (found, _) = search(&rules, request_filter(ANY, None), count + 1);
        assert!(found.len() == count + 1 && found.iter().all(Result::is_err));
    }

    #[test]
    fn a_filters_pattern_says_how_its_name_is_meant() {
        let name = |pattern, name| filter(&request_filter(pattern, name)).unwrap().name;
        let exactly = |pattern| NameFilter::Exactly(pattern, "a".into());
        assert_eq!(name(ANY, Some("a")), exactly(None));
        assert_eq!(name(MATCH, Some("a")), NameFilter::Affecting("a".into()));
        assert_eq!(name(3, Some("a")), exactly(Some(Pattern::Literal)));
        assert_eq!(name(4, Some("a")), exactly(Some(Pattern::Prefixed)));
        assert_eq!(name(MATCH, None), NameFilter::AnyName(None));
        assert_eq!(name(4, None), NameFilter::AnyName(Some(Pattern::Prefixed)));
    }

    #[test]
    fn numbers_that_stand_for_nothing_are_refused() {
        for pattern in [0, 5, -1] {
            let (code, why) = filter(&request_filter(pattern, None)).unwrap_err();
            assert_eq!(code, ErrorCode::InvalidRequest, "{why}");
        }
        let mut creation = message!(AclCreation {
            resource_type: 2,
            resource_name: "a".into(),
            resource_pattern_type: 3,
            principal: "User:ann".into(),
            host: "*".into(),
            operation: ANY,
            permission_type: 3,
        });
        assert!(acl(&creation).unwrap_err().1.contains("operation"));
        creation.operation = 3;
        assert!(acl(&creation).is_ok());
    }
}
