//! Declared calls and dry runs.

use photon_records::declarations::{
    Checker, PATH_PREFIX,
    v1::{Call, Declaration, declarations_client::DeclarationsClient},
};
use prismnet_proto::v1::hosts_client::HostsClient;

use super::*;

fn declared<T>(token: &Token, declaration: &Declaration, message: T) -> tonic::Request<T> {
    let mut request = with_token(token, message);
    declaration.attach(&mut request);
    request
}

async fn check(checker: &mut Checker, call: &Call) -> Result<(), Status> {
    checker.check(call.clone().into()).await.unwrap().status()
}

fn new_network(name: &str) -> v1::CreateNetworkRequest {
    let subnet = SubnetSpec { cidr: "10.1.0.0/24".to_owned(), ..SubnetSpec::default() };
    v1::CreateNetworkRequest {
        project: String::new(),
        spec: Some(network_named(name)),
        subnets: vec![subnet],
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn declaration_lasts_exactly_as_long_as_its_resource() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), (other, _)] = &*MEMBERS;
    let list = async |token| DeclarationsClient::new(node.channel_for(token)).resources("default").await;
    let networks = || NetworksClient::with_origin(node.channel.clone(), PATH_PREFIX.parse().unwrap());
    let mut declaration = Declaration::new("shop", "backend");
    declaration.notes.insert("template".to_owned(), "abc".to_owned());
    networks().create_network(declared(editor, &declaration, new_network("a"))).await.unwrap();
    let created = list(editor).await.unwrap();
    assert_eq!(created[1].kind, "subnet");
    assert_eq!(created[1].declaration, None);

    let spec = Some(NetworkSpec { description: Some("edited".to_owned()), ..NetworkSpec::default() });
    let update = v1::UpdateNetworkRequest { network: "a".to_owned(), spec, ..Default::default() };
    node.networks().update_network(with_token(editor, update.clone())).await.unwrap();
    let updated = list(editor).await.unwrap();
    assert_eq!(updated[0].declaration.as_ref(), Some(&declaration));
    assert_eq!(list(viewer).await.unwrap()[0].declaration, Some(Declaration::new("shop", "backend")));
    assert_eq!(expect_error(list(other).await).0, Code::NotFound);

    let delete = v1::DeleteNetworkRequest { network: "a".to_owned(), ..Default::default() };
    declaration.expected = Some((&created[0]).into());
    let stale = networks().delete_network(declared(editor, &declaration, delete.clone())).await;
    assert_eq!(expect_error(stale).0, Code::Aborted);
    declaration.expected = Some((&updated[0]).into());
    networks().delete_network(declared(editor, &declaration, delete)).await.unwrap();

    declaration.expected = None;
    node.networks().create_network(with_token(editor, new_network("a"))).await.unwrap();
    networks().update_network(declared(editor, &declaration, update)).await.unwrap();
    assert_eq!(list(editor).await.unwrap()[0].declaration, None, "an update never adopts");
    let without_header = networks().create_network(with_token(editor, new_network("b"))).await;
    assert_eq!(expect_error(without_header).0, Code::InvalidArgument);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_resolves_references_and_sums_quotas() {
    let node = Node::start().await;
    let [(viewer, _), (editor, _), _] = &*MEMBERS;
    let limits = vec![v1::Limit { resource: "network".to_owned(), limit: 1 }];
    let limit = v1::LimitProjectRequest { project: String::new(), limits };
    node.projects().limit_project(with_token(&node.admin, limit.clone())).await.unwrap();
    let open = async |token| Checker::open(DeclarationsClient::new(node.channel_for(token))).await;
    let network = |name| Call::new("/photon.prismnet.v1.Networks/CreateNetwork", &new_network(name));
    let port = v1::CreatePortRequest {
        network: "a".to_owned(),
        spec: Some(PortSpec::default()),
        ..Default::default()
    };
    let port = Call::new("/photon.prismnet.v1.Ports/CreatePort", &port);

    let mut checkers = Vec::new();
    for _ in 0..4 {
        let mut checker = open(editor).await.unwrap();
        assert_eq!(expect_error(check(&mut checker, &port).await).0, Code::NotFound);
        check(&mut checker, &network("a")).await.unwrap();
        check(&mut checker, &port).await.unwrap();
        assert_eq!(expect_error(check(&mut checker, &network("b")).await).0, Code::ResourceExhausted);
        checkers.push(checker);
    }

    assert_eq!(expect_error(open(editor).await).0, Code::ResourceExhausted);
    let denied = check(&mut open(viewer).await.unwrap(), &network("a")).await;
    assert_eq!(expect_error(denied).0, Code::PermissionDenied);
    let unlisted = Call::new("/photon.prismnet.v1.Projects/LimitProject", &limit);
    assert_eq!(expect_error(check(&mut checkers[0], &unlisted).await).0, Code::Unimplemented);
    assert_eq!(DeclarationsClient::new(node.channel_for(editor)).resources("").await.unwrap(), []);
    assert_eq!(node.used("network").await, 0);
    drop(checkers);
    node.stop().await;
}

/// FiberLB's dry runs rely on this.
#[tokio::test(flavor = "multi_thread")]
async fn checking_members_does_not_attach_the_nodes() {
    let node = Node::start().await;
    node.network(&node.admin, network_named("a"), "10.1.0.0/24").await.unwrap();
    let port = node.port(&node.admin, "a", PortSpec::default()).await.unwrap();
    let resources =
        async || DeclarationsClient::new(node.channel_for(&node.admin)).resources("").await.unwrap();
    let hosts = || HostsClient::new(node.channel_for(&node.admin));
    let members = vec![v1::MemberQuery { port: port.id.clone(), ..Default::default() }];
    let request = v1::ResolveMembersRequest { project: port.project_id.clone(), members };
    let before = resources().await;

    let checked = hosts().check_members(request.clone()).await.unwrap().into_inner();
    assert_eq!(checked.members[0].port_id, port.id, "{checked:?}");
    assert_eq!(resources().await, before);

    let resolved = hosts().resolve_members(request).await.unwrap().into_inner();
    assert_eq!(resolved, checked);
    assert_ne!(resources().await, before);
    node.stop().await;
}
