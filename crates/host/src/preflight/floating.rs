//! Checks the floating addresses of duties against this machine's interfaces, by the rules that their guards follow.
//!
//! Invariant: it only reads the kernel's state.

use crate::net::floating::Kernel;
use villein_config::File;
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_config::entry::duty::address_groups;
use villein_model::floating::placement::Obstacle;
use villein_model::floating::{AddressGroup, KernelEvent, KernelRequest, NetworkState};
use villein_model::io::preflight::AddressObstacle;

/// Warns of each address that no interface can carry. The privileges of the caller do not matter.
pub(super) fn diagnose(file: &File) -> Vec<Diagnostic> {
    let groups = address_groups(&file.duties);
    let has_addresses = groups.iter().any(|(_, group)| !group.addresses.is_empty());
    let Some(network) = has_addresses.then(|| read(&AddressGroup::default())).flatten() else {
        return Vec::new();
    };
    let network = NetworkState { missing_capability: None, ..network };

    let mut found = Vec::new();
    for (duty, (_, group)) in groups.into_iter().enumerate() {
        for (at, address) in group.addresses.into_iter().enumerate() {
            let alone = AddressGroup { addresses: vec![address], routes: Vec::new() };
            // The other obstacles pass by themselves, as when a cable is plugged in, or keepalived hands over.
            if let Some(
                obstacle @ (Obstacle::NoSubnet(_) | Obstacle::AmbiguousSubnet(_) | Obstacle::MissingLink(_)),
            ) = Obstacle::find(&alone, &network)
            {
                let reason = format!("this host cannot hold the address: {obstacle}");
                found.push(Diagnostic::new(
                    Severity::Warning,
                    format!("duties[{duty}].addresses[{at}]"),
                    reason,
                ));
            }
        }
    }
    found
}

/// The duties whose addresses or routes differ from the current ones, and which this process could not hold.
pub(super) fn obstacles(proposed: &File, current: &File) -> Vec<AddressObstacle> {
    let current = address_groups(&current.duties);
    let mut found = Vec::new();
    for (name, group) in address_groups(&proposed.duties) {
        let before = current.iter().find(|(other, _)| *other == name).map(|(_, group)| group);
        if before != Some(&group)
            && let Some(obstacle) = obstacle(&group)
        {
            found.push(AddressObstacle {
                duty: name.to_vec(),
                why: obstacle.to_string(),
                is_held_by_other: matches!(
                    obstacle,
                    Obstacle::PermanentAddress(_) | Obstacle::ForeignRoute(_)
                ),
                was_blocked: before.and_then(self::obstacle).is_some(),
            });
        }
    }
    found
}

fn obstacle(group: &AddressGroup) -> Option<Obstacle> {
    if group.is_empty() {
        return None;
    }
    match read(group) {
        Some(network) => Obstacle::find(group, &network),
        None => Some(Obstacle::Unreadable("netlink is not available".to_owned())),
    }
}

fn read(group: &AddressGroup) -> Option<NetworkState> {
    let mut events = Vec::new();
    Kernel::open(group).ok()?.perform(KernelRequest::Read, &mut events);
    match events.pop()? {
        KernelEvent::State(network) => Some(network),
        _ => None,
    }
}
