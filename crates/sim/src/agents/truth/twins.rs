//! Where the twins of a host are registered, and which of them are drained, according to the outcomes of commands.
//!
//! Outside the Consul API, the twins at one port are one instance. It may keep the ID of a twin that is gone, so a command that
//! names such an ID may act on any instance.

use crate::agents::plan::{Operation, TWIN_PORTS, TWINS};
use villein_core::time::Instant;

#[derive(Default)]
pub(in crate::agents) struct Twins {
    pub(in crate::agents) all: [Twin; TWINS as usize],
    /// The time of the last command, unless its effect must have reached the disk.
    pub(in crate::agents) unstored_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::agents) struct Twin {
    pub(in crate::agents) place: Place,
    /// Whether a drain has named it, and nothing can have ended that.
    pub(in crate::agents) is_drained: bool,
    /// Whether any drain may cover it.
    pub(in crate::agents) may_be_drained: bool,
    /// Whether a drain that has been ended may have covered it.
    may_have_been_drained: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::agents) enum Place {
    #[default]
    Absent,
    At(u16),
    Unknown,
}

impl Place {
    fn may_share_port(self, other: Place) -> bool {
        match (self, other) {
            (Place::At(one), Place::At(other)) => one == other,
            (Place::Absent, _) | (_, Place::Absent) => false,
            _ => true,
        }
    }
}

impl Twins {
    /// A command that has not succeeded may have had its effect.
    pub(in crate::agents) fn on_command(&mut self, operation: Operation, has_succeeded: bool) {
        let certain = |place| if has_succeeded { place } else { Place::Unknown };
        match operation {
            Operation::RegisterTwin(named, at) => {
                self.twin(named).place = certain(Place::At(TWIN_PORTS[usize::from(at)]));
            }
            Operation::DeregisterTwin(named, is_of_instance) => {
                // `villein deregister` removes all twins of the instance that has this ID.
                for twin in
                    self.reached_by(named).filter(|twin| is_of_instance && twin.place != Place::Absent)
                {
                    twin.place = Place::Unknown;
                    twin.is_drained = false;
                }
                self.twin(named).place = certain(Place::Absent);
                self.twin(named).is_drained = false;
            }
            Operation::DrainTwin(named, true) => {
                self.reached_by(named).for_each(|twin| twin.may_be_drained = true);
                let twin = self.twin(named);
                twin.is_drained |= has_succeeded && matches!(twin.place, Place::At(_));
            }
            Operation::DrainTwin(named, false) => {
                let place = self.twin(named).place;
                let has_ended = has_succeeded && matches!(place, Place::At(_));
                for twin in self.reached_by(named) {
                    twin.is_drained = false;
                    twin.may_have_been_drained |= twin.may_be_drained;
                    twin.may_be_drained &= !(has_ended && twin.place == place);
                }
            }
            _ => unreachable!("{operation:?} is not about twins"),
        }
        self.share_drains();
    }

    /// Registrations outlast the boot, unless the last changes have not reached the disk.
    pub(in crate::agents) fn on_end_of_boot(&mut self) {
        let is_stored = self.unstored_since.is_none();
        for twin in &mut self.all {
            twin.is_drained = false;
            if !is_stored {
                twin.place = Place::Unknown;
            }
        }
    }

    /// The clients of twins do not wait for the confirmation, so their last changes may never have reached the disk.
    pub(in crate::agents) fn on_writes_lost(&mut self) {
        if self.unstored_since.is_none() {
            return;
        }
        for twin in &mut self.all {
            twin.is_drained = false;
            twin.may_be_drained |= twin.may_have_been_drained;
        }
        self.share_drains();
    }

    /// No drain that has been ended so far can come back.
    pub(in crate::agents) fn on_stored(&mut self) {
        self.unstored_since = None;
        self.all.iter_mut().for_each(|twin| twin.may_have_been_drained = false);
    }

    /// The new disk may have the registrations and drains of any earlier time.
    pub(in crate::agents) fn on_disk_replaced(&mut self) {
        for twin in &mut self.all {
            twin.place = Place::Unknown;
            twin.may_be_drained = true;
        }
    }

    pub(in crate::agents) fn may_have_drain(&self) -> bool {
        self.all.iter().any(|twin| twin.may_be_drained)
    }

    fn twin(&mut self, number: u8) -> &mut Twin {
        &mut self.all[usize::from(number)]
    }

    /// The twins of the instance on which a command with this ID may act.
    fn reached_by(&mut self, named: u8) -> impl Iterator<Item = &mut Twin> {
        let place = self.twin(named).place;
        self.all
            .iter_mut()
            .filter(move |twin| !matches!(place, Place::At(_)) || place.may_share_port(twin.place))
    }

    /// A drain covers all twins at its port, and passes to them.
    fn share_drains(&mut self) {
        let drained: Vec<Place> =
            self.all.iter().filter(|twin| twin.may_be_drained).map(|twin| twin.place).collect();
        for twin in &mut self.all {
            twin.may_be_drained |= drained.iter().any(|place| place.may_share_port(twin.place));
        }
    }
}
