//! Cases that the simulation reaches too rarely to cover.

use foca::{Member, State};

use super::*;
use crate::{event::Event, keyring::Key};

fn identity(node: u64) -> Identity {
    Identity::new(NodeId(node), ([10, 0, 0, 1], u16::try_from(node).unwrap()).into(), 1)
}

fn lone_node() -> Gossip {
    let start = Start {
        config: Config::default(),
        identity: identity(1),
        metadata: Metadata::new("node-1", "", vec![], vec![]).unwrap(),
        seeds: vec![],
        keyring: Keyring::new(Key::new([1; 32])),
        entropy: [1; 32],
    };
    Gossip::new(start, Metrics::default()).unwrap()
}

/// Node 1, which knows that node 2 is suspected.
fn gossip(out: &mut Outbox) -> Gossip {
    let mut gossip = lone_node();
    let suspected = std::iter::once(Member::new(identity(2), 0, State::Suspect));
    let result = gossip.swim.apply_many(suspected, true, &mut gossip.effects);
    gossip.apply_effects(Duration::ZERO, result, None, out);
    gossip
}

#[test]
fn overdue_suspicion_notifies_suspect_then_declares_it_down() {
    let mut out = Outbox::default();
    let mut gossip = gossip(&mut out);
    assert_eq!(std::mem::take(&mut out.events), [Event::Joined(identity(2))]);
    let suspicion_timeout = gossip.config.suspicion_timeout(2);
    let suspects = gossip.suspects();
    gossip.notify_suspects(Duration::ZERO, &suspects, &mut out);
    assert_eq!(out.packets.len(), 0, "another node raised the suspicion");
    gossip.notify_suspects(suspicion_timeout * 2, &suspects, &mut out);
    assert_eq!(out.packets.iter().map(|packet| packet.to).collect::<Vec<_>>(), [identity(2).addr]);
    gossip.notify_suspects(suspicion_timeout * 3, &suspects, &mut out);
    assert_eq!(out.events, [Event::FailedHint(NodeId(2))]);
}

#[test]
fn suspicion_of_new_incarnation_restarts_timeout() {
    let mut out = Outbox::default();
    let mut gossip = gossip(&mut out);
    out.events.clear();
    let suspicion_timeout = gossip.config.suspicion_timeout(2);
    let suspects = gossip.suspects();
    gossip.notify_suspects(Duration::ZERO, &suspects, &mut out);
    let new_suspects = BTreeSet::from([(identity(2), 1)]);
    gossip.notify_suspects(suspicion_timeout * 3, &new_suspects, &mut out);
    assert_eq!(out.events, []);
}

#[test]
fn lone_node_wakes_only_to_join_until_it_has_work() {
    let mut out = Outbox::default();
    let mut gossip = lone_node();
    gossip.begin(Duration::ZERO, &mut out);
    let mut now = Duration::ZERO;
    for _ in 0..10 {
        now = gossip.wake_at().unwrap();
        gossip.wake(now, &mut out);
    }
    assert_eq!(now, 9 * gossip.config.join_period);

    gossip.leave(now, &mut out);

    assert!(gossip.wake_at().unwrap() < now + gossip.config.gossip_period);
}

#[test]
fn generation_bump_adds_no_join_timer() {
    let mut out = Outbox::default();
    let mut gossip = gossip(&mut out);
    gossip.begin(Duration::ZERO, &mut out);
    gossip.bump_generation(Duration::ZERO, 5, &mut out);
    assert_eq!(gossip.identity().generation, 6);
    let events = std::iter::from_fn(|| gossip.timers.pop_due(Duration::MAX));
    assert_eq!(events.filter(|event| matches!(event, TimerEvent::Join)).count(), 1);
}
