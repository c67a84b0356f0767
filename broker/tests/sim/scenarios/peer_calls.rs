//! Proposals and operators' queries, which travel over the links between the brokers.

use super::stale_metadata::cluster;
use crate::harness::BROKERS;
use crate::harness::faults::Fault;
use crate::harness::world::World;
use logd::cluster::{Command, QueryError};
use logd::node::OperatorService;
use logd_proto::rpc::admin::{self as api, admin_server::Admin};
use std::time::Duration;
use tonic::Request;

const TIMEOUT: Duration = Duration::from_secs(2);

fn with_topics() -> Result<World, String> {
    let mut world = cluster()?;
    world.create_topics()?;
    world.advance(3_000).map(|()| world)
}

fn operator(world: &World, broker: usize) -> OperatorService {
    let process = world.brokers[broker].process.as_ref().expect("it runs");
    process.state.operator.clone()
}

fn health(world: &mut World, broker: usize) -> Result<api::HealthResponse, String> {
    let operator = operator(world, broker);
    let report = world.call(broker, |_| async move {
        operator
            .health(Request::new(api::HealthRequest::default()))
            .await
    })?;
    Ok(report.map_err(|status| status.to_string())?.into_inner())
}

fn is_controller(world: &World, broker: usize) -> bool {
    let member = world.brokers[broker].member().expect("it runs");
    member.cluster.metadata.is_controller()
}

#[test]
fn a_formed_cluster_opens_no_connection_for_a_proposal_or_a_query() -> Result<(), String> {
    let mut world = with_topics()?;
    let before = world.net.connections;
    for broker in 0..BROKERS {
        let node = world.node_id(broker);
        world
            .call(broker, |member| async move {
                member.cluster.producer_ids.next_producer_id().await
            })?
            .expect("an ID");
        let report = health(&mut world, broker)?;
        assert!(report.healthy, "{report:?}");
        let peer = world.node_id((broker + 1) % BROKERS);
        let failures = world.call(broker, |member| async move {
            macro_rules! query {
                ($($request:expr),+) => { [$(member.cluster.query(peer, $request, TIMEOUT).await.err()),+] };
            }
            let replica = api::DescribeReplicaRequest { topic: "p0".into(), partition: 0 };
            query![
                replica,
                api::DescribeBalancerRequest::default(),
                api::ListCopiesRequest::default(),
                api::ListFailoversRequest::default(),
                api::ListLogOffsetsRequest::default(),
                api::ListPartitionsRequest::default(),
                api::ListRecordTimestampsRequest::default()
            ]
        })?;
        assert!(failures.iter().all(Option::is_none), "{node}: {failures:?}");
    }
    assert_eq!(world.net.connections, before);
    Ok(())
}

#[test]
fn a_proposal_just_after_the_controller_has_lost_power_waits_for_the_next() -> Result<(), String> {
    let mut world = cluster()?;
    let controller = (0..BROKERS)
        .find(|b| is_controller(&world, *b))
        .expect("one");
    world.brokers[controller].paused_until = u64::MAX;
    let command = Command::CompleteMoves { moves: Vec::new() };
    world.propose((controller + 1) % BROKERS, command)
}

#[test]
fn a_query_for_a_dead_broker_reaches_one_that_has_just_returned() -> Result<(), String> {
    let mut world = cluster()?;
    let node = world.node_id(1);
    let describe = |world: &mut World| {
        world.call(0, |member| async move {
            let (cluster, request) = (&member.cluster, api::DescribeBrokerRequest {});
            assert_eq!(
                cluster.query(node, request, TIMEOUT).await,
                Err(QueryError::Dead)
            );
            cluster.query_even_if_dead(node, request, 2 * TIMEOUT).await
        })
    };
    world.inject_for(Fault::Isolate { broker: 1 }, 0);
    world.advance(10_000)?;
    assert!(matches!(describe(&mut world)?, Err(QueryError::Failed(_))));
    world.net.heal();
    assert_eq!(describe(&mut world)?.map(|broker| broker.node_id), Ok(node));
    Ok(())
}

#[test]
fn the_health_report_names_a_broker_that_does_not_list_its_copies() -> Result<(), String> {
    let mut world = with_topics()?;
    world.inject_for(Fault::Isolate { broker: 2 }, 0);
    world.advance(8_000)?;
    assert_eq!(health(&mut world, 0)?.unreported_brokers, []);
    for method in ["ListCopies", "ListFailovers"] {
        world.net.delayed_calls = Some((0, method));
        let unreported = health(&mut world, 0)?.unreported_brokers;
        let unreported = Vec::from_iter(unreported.iter().map(|broker| broker.node_id));
        assert_eq!(unreported, [world.node_id(1)], "{method}");
    }
    Ok(())
}
