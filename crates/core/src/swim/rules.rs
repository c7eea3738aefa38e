//! Judges a claim about a node, given what the table says about that node. One pure function holds SWIM's whole order
//! of incarnations (gossip.md 9.2 to 9.4).
//!
//! This file decides which claim wins; [`merge`](super::merge) carries the verdict out. The invariant: no node comes
//! back to life at an incarnation at which it was ever accused. An alive claim beats suspect and dead only if its
//! incarnation is greater than all of theirs, also from another address. The exception is a node that left, or has been
//! dead for long, and comes back at another address.

/// State of a node in the membership layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The node answers, as far as is known.
    Alive = 0,
    /// A probe could not reach the node.
    Suspect = 1,
    /// The node did not refute the suspicion in time.
    Dead = 2,
    /// The node left by its own will.
    Left = 3,
}

impl State {
    /// Whether the node is alive or suspect.
    pub const fn is_live(self) -> bool {
        matches!(self, State::Alive | State::Suspect)
    }
}

/// The table's knowledge about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Known {
    pub(super) state: State,
    pub(super) incarnation: u32,
    /// The node has been in this state for longer than a dead node keeps its name.
    pub(super) is_old: bool,
}

impl Known {
    /// Whether the node's name may be taken at another address, at any incarnation.
    fn is_free(self) -> bool {
        self.state == State::Left || (self.state == State::Dead && self.is_old)
    }
}

/// A claim about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Alive {
        incarnation: u32,
        /// IP address or port differ from the known ones.
        address_differs: bool,
        /// Metadata, version vector or the form of the address differ from the known ones.
        attributes_differ: bool,
        /// This node is announcing itself.
        own: bool,
    },
    Suspect {
        incarnation: u32,
    },
    Dead {
        incarnation: u32,
        /// The node says this about itself.
        left: bool,
    },
}

/// Subject of a claim, from this node's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Other,
    Myself {
        /// This node has announced that it leaves.
        leaving: bool,
    },
}

/// Reaction to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Do nothing, because the claim is old or does not concern this node.
    Ignore,
    /// Refuse the claim for now, because the name belongs to another address.
    Conflict,
    /// Refute the claim: announce this node with a greater incarnation.
    Refute,
    /// Accept the claim: the node is in this state, with the claimed incarnation and attributes.
    Accept(State),
    /// Count one more node that suspects the same.
    Confirm,
    /// Only remember the claimed incarnation. The node is gone already, but lived at a later incarnation than was
    /// known. Without this, an older alive message would bring it back.
    Raise,
}

/// Judges a claim. Total and pure.
pub(super) fn evaluate(known: Option<Known>, claim: Claim, subject: Subject) -> Verdict {
    match claim {
        Claim::Alive { incarnation, address_differs, attributes_differ, own } => {
            evaluate_alive(known, (incarnation, address_differs, attributes_differ, own), subject)
        }
        Claim::Suspect { incarnation } => {
            let Some(known) = known.filter(|known| incarnation >= known.incarnation) else {
                return Verdict::Ignore;
            };
            match (known.state, subject) {
                (State::Suspect, _) => Verdict::Confirm,
                (State::Dead | State::Left, _) => accused_again(known, incarnation, subject),
                (State::Alive, Subject::Myself { .. }) => Verdict::Refute,
                (State::Alive, Subject::Other) => Verdict::Accept(State::Suspect),
            }
        }
        Claim::Dead { incarnation, left } => {
            let Some(known) = known.filter(|known| incarnation >= known.incarnation) else {
                return Verdict::Ignore;
            };
            match (known.state, subject) {
                (State::Dead | State::Left, _) => accused_again(known, incarnation, subject),
                (_, Subject::Myself { leaving: false }) => Verdict::Refute,
                _ if left => Verdict::Accept(State::Left),
                _ => Verdict::Accept(State::Dead),
            }
        }
    }
}

/// Judges an accusation against a node that is gone already.
fn accused_again(known: Known, incarnation: u32, subject: Subject) -> Verdict {
    match subject {
        Subject::Other if incarnation > known.incarnation => Verdict::Raise,
        // This node's last statement about itself stands.
        Subject::Other | Subject::Myself { .. } => Verdict::Ignore,
    }
}

fn evaluate_alive(
    known: Option<Known>,
    (incarnation, address_differs, attributes_differ, own): (u32, bool, bool, bool),
    subject: Subject,
) -> Verdict {
    if subject == (Subject::Myself { leaving: true }) {
        return Verdict::Ignore;
    }
    let Some(known) = known else {
        // Incarnation 0 is never accepted. It does not even beat the empty entry that Serf's agent makes for a new
        // node.
        return if incarnation > 0 { Verdict::Accept(State::Alive) } else { Verdict::Ignore };
    };
    let moved = address_differs && (own || known.is_free());
    // A node that has failed has lost its name to the next one that knows of the failure. Claims from before that have
    // earlier incarnations.
    let follows = known.state == State::Dead && incarnation > known.incarnation;
    if address_differs && !moved && !follows {
        return Verdict::Conflict;
    }
    match subject {
        Subject::Other if incarnation <= known.incarnation && !moved => Verdict::Ignore,
        Subject::Other => Verdict::Accept(State::Alive),
        Subject::Myself { .. } if incarnation < known.incarnation => Verdict::Ignore,
        Subject::Myself { .. } if own => Verdict::Accept(State::Alive),
        Subject::Myself { .. } if incarnation == known.incarnation && !attributes_differ => Verdict::Ignore,
        Subject::Myself { .. } => Verdict::Refute,
    }
}

/// The incarnation that refutes an accusation at `accused`, given this node's `own` one. `None` if there is no greater
/// incarnation (gossip.md 9.1).
pub(super) fn refutation(own: u32, accused: u32) -> Option<u32> {
    own.max(accused).checked_add(1)
}

#[cfg(test)]
mod tests {
    use super::State::{Alive, Dead, Left, Suspect};
    use super::Subject::{Myself, Other};
    use super::Verdict::{Accept, Confirm, Conflict, Ignore, Raise, Refute};
    use super::*;
    use proptest::prelude::*;

    const ME: Subject = Myself { leaving: false };
    const ME_LEAVING: Subject = Myself { leaving: true };

    #[expect(clippy::unnecessary_wraps, reason = "rows hold what `judge` takes, which may be unknown")]
    fn known(state: State, incarnation: u32) -> Option<Known> {
        Some(Known { state, incarnation, is_old: false })
    }

    /// A node that has been in this state for longer than a dead node keeps its name.
    #[expect(clippy::unnecessary_wraps, reason = "rows hold what `judge` takes, which may be unknown")]
    fn old(state: State, incarnation: u32) -> Option<Known> {
        Some(Known { state, incarnation, is_old: true })
    }

    fn alive(incarnation: u32) -> Claim {
        Claim::Alive { incarnation, address_differs: false, attributes_differ: false, own: false }
    }

    fn moved(incarnation: u32) -> Claim {
        Claim::Alive { incarnation, address_differs: true, attributes_differ: false, own: false }
    }

    fn changed(incarnation: u32) -> Claim {
        Claim::Alive { incarnation, address_differs: false, attributes_differ: true, own: false }
    }

    fn own(incarnation: u32) -> Claim {
        Claim::Alive { incarnation, address_differs: false, attributes_differ: true, own: true }
    }

    fn relocated(incarnation: u32) -> Claim {
        Claim::Alive { incarnation, address_differs: true, attributes_differ: true, own: true }
    }

    fn suspect(incarnation: u32) -> Claim {
        Claim::Suspect { incarnation }
    }

    fn dead(incarnation: u32) -> Claim {
        Claim::Dead { incarnation, left: false }
    }

    fn left(incarnation: u32) -> Claim {
        Claim::Dead { incarnation, left: true }
    }

    #[test]
    fn claims_about_others_follow_the_table() {
        let rows = [
            // alive
            (None, alive(1), Accept(Alive)),
            (None, alive(0), Ignore),
            (known(Alive, 3), alive(3), Ignore),
            (known(Alive, 3), alive(2), Ignore),
            (known(Alive, 3), changed(3), Ignore),
            (known(Alive, 3), alive(4), Accept(Alive)),
            (known(Suspect, 3), alive(3), Ignore),
            (known(Suspect, 3), alive(4), Accept(Alive)),
            (known(Dead, 3), alive(3), Ignore),
            (known(Dead, 3), alive(4), Accept(Alive)),
            (known(Left, 3), alive(3), Ignore),
            (known(Left, 3), alive(4), Accept(Alive)),
            // alive, at another address
            (known(Alive, 3), moved(9), Conflict),
            (known(Alive, 3), moved(1), Conflict),
            (known(Suspect, 3), moved(9), Conflict),
            (known(Dead, 3), moved(4), Accept(Alive)),
            (known(Dead, 3), moved(3), Conflict),
            (known(Dead, 3), moved(1), Conflict),
            (known(Left, 3), moved(9), Accept(Alive)),
            (known(Left, 3), moved(1), Accept(Alive)),
            (old(Alive, 3), moved(9), Conflict),
            (old(Suspect, 3), moved(9), Conflict),
            (old(Dead, 3), moved(1), Accept(Alive)),
            (old(Dead, 3), moved(9), Accept(Alive)),
            (old(Left, 3), moved(1), Accept(Alive)),
            (old(Dead, 3), alive(3), Ignore),
            // suspect
            (None, suspect(1), Ignore),
            (known(Alive, 3), suspect(2), Ignore),
            (known(Alive, 3), suspect(3), Accept(Suspect)),
            (known(Alive, 3), suspect(4), Accept(Suspect)),
            (known(Suspect, 3), suspect(2), Ignore),
            (known(Suspect, 3), suspect(3), Confirm),
            (known(Suspect, 3), suspect(4), Confirm),
            (known(Dead, 3), suspect(3), Ignore),
            (known(Dead, 3), suspect(4), Raise),
            (known(Left, 3), suspect(3), Ignore),
            (known(Left, 3), suspect(4), Raise),
            // dead and left
            (None, dead(1), Ignore),
            (None, left(1), Ignore),
            (known(Alive, 3), dead(2), Ignore),
            (known(Alive, 3), dead(3), Accept(Dead)),
            (known(Alive, 3), left(3), Accept(Left)),
            (known(Suspect, 3), dead(2), Ignore),
            (known(Suspect, 3), dead(4), Accept(Dead)),
            (known(Suspect, 3), left(4), Accept(Left)),
            (known(Dead, 3), left(3), Ignore),
            (known(Dead, 3), dead(2), Ignore),
            (known(Dead, 3), dead(3), Ignore),
            (known(Left, 3), dead(3), Ignore),
            // A node that is gone stays as it is, and needs a greater incarnation to return.
            (known(Dead, 3), left(4), Raise),
            (known(Dead, 3), dead(4), Raise),
            (known(Left, 3), dead(4), Raise),
            (known(Left, 3), left(4), Raise),
        ];
        for (known, claim, verdict) in rows {
            assert_eq!(evaluate(known, claim, Other), verdict, "{known:?} {claim:?}");
        }
    }

    #[test]
    fn claims_about_self_follow_the_table() {
        let rows = [
            (None, own(1), ME, Accept(Alive)),
            (known(Alive, 3), own(4), ME, Accept(Alive)),
            (known(Alive, 3), own(3), ME, Accept(Alive)),
            (known(Alive, 3), relocated(4), ME, Accept(Alive)),
            (known(Alive, 3), alive(2), ME, Ignore),
            (known(Alive, 3), changed(2), ME, Ignore),
            (known(Alive, 3), alive(3), ME, Ignore),
            (known(Alive, 3), changed(3), ME, Refute),
            (known(Alive, 3), alive(4), ME, Refute),
            (known(Alive, 3), moved(4), ME, Conflict),
            (known(Alive, 3), moved(1), ME, Conflict),
            (known(Alive, 3), suspect(2), ME, Ignore),
            (known(Alive, 3), suspect(3), ME, Refute),
            (known(Alive, 3), dead(2), ME, Ignore),
            (known(Alive, 3), dead(3), ME, Refute),
            (known(Alive, 3), left(9), ME, Refute),
            // While this node leaves, only its own farewell counts.
            (known(Alive, 3), left(3), ME_LEAVING, Accept(Left)),
            (known(Alive, 3), alive(9), ME_LEAVING, Ignore),
            (known(Left, 3), alive(9), ME_LEAVING, Ignore),
            (known(Left, 3), moved(9), ME_LEAVING, Ignore),
            (known(Left, 3), own(9), ME_LEAVING, Ignore),
            (known(Left, 3), suspect(9), ME_LEAVING, Ignore),
            (known(Left, 3), dead(9), ME_LEAVING, Ignore),
        ];
        for (known, claim, subject, verdict) in rows {
            assert_eq!(evaluate(known, claim, subject), verdict, "{known:?} {claim:?} {subject:?}");
        }
    }

    /// gossip.md 9.6, in verdicts and refutations.
    #[test]
    fn worked_examples_hold() {
        // A node restarts while others know it as alive at 5. They ignore its new life, and a push/pull makes it
        // refute.
        assert_eq!(evaluate(known(Alive, 5), alive(1), Other), Ignore);
        assert_eq!(evaluate(known(Alive, 1), alive(5), ME), Refute);
        assert_eq!(refutation(1, 5), Some(6));
        assert_eq!(evaluate(known(Alive, 5), alive(6), Other), Accept(Alive));
        // The node restarts after it was declared dead at 5. Others tell it that it is suspect.
        assert_eq!(evaluate(known(Alive, 1), suspect(5), ME), Refute);
        assert_eq!(evaluate(known(Dead, 5), alive(6), Other), Accept(Alive));
        // The node restarts after it left at 5. Others tell it that it has left.
        assert_eq!(evaluate(known(Alive, 1), left(5), ME), Refute);
        assert_eq!(evaluate(known(Left, 5), alive(6), Other), Accept(Alive));
        // Two addresses claim one name.
        assert_eq!(evaluate(known(Alive, 1), moved(1), Other), Conflict);
        // A suspect and an alive message race.
        assert_eq!(evaluate(known(Suspect, 5), alive(5), Other), Ignore);
        assert_eq!(evaluate(known(Alive, 5), suspect(5), Other), Accept(Suspect));
        assert_eq!(refutation(5, 5), Some(6));
    }

    #[test]
    fn refutations_exceed_the_accusation_and_all_earlier_ones() {
        assert_eq!(refutation(1, 9), Some(10));
        assert_eq!(refutation(7, 2), Some(8));
        assert_eq!(refutation(1, u32::MAX), None);
    }

    fn any_state() -> impl Strategy<Value = State> {
        prop::sample::select(vec![Alive, Suspect, Dead, Left])
    }

    fn any_claim() -> impl Strategy<Value = Claim> {
        let alive = (0u32..6, any::<bool>(), any::<bool>()).prop_map(|(incarnation, address, attributes)| {
            Claim::Alive { incarnation, address_differs: address, attributes_differ: attributes, own: false }
        });
        prop_oneof![
            alive,
            (0u32..6).prop_map(suspect),
            (0u32..6, any::<bool>()).prop_map(|(incarnation, left)| Claim::Dead { incarnation, left }),
        ]
    }

    fn incarnation_of(claim: Claim) -> u32 {
        let (Claim::Alive { incarnation, .. }
        | Claim::Suspect { incarnation }
        | Claim::Dead { incarnation, .. }) = claim;
        incarnation
    }

    /// The table's knowledge after a claim.
    fn after(known: Option<Known>, claim: Claim) -> Option<Known> {
        match evaluate(known, claim, Other) {
            Accept(state) => Some(Known { state, incarnation: incarnation_of(claim), is_old: false }),
            Raise | Confirm => known.map(|known| Known { incarnation: incarnation_of(claim), ..known }),
            Ignore | Conflict | Refute => known,
        }
    }

    proptest! {
        #[test]
        fn claims_are_idempotent(
            state in any_state(), incarnation in 0u32..6, claim in any_claim(),
        ) {
            let once = after(known(state, incarnation), claim);
            // The address that was accepted is the known one from then on.
            let again = match claim {
                Claim::Alive { incarnation, .. } if evaluate(known(state, incarnation), claim, Other) != Conflict => {
                    alive(incarnation)
                }
                other => other,
            };
            prop_assert_eq!(after(once, again), once);
        }

        #[test]
        fn incarnations_never_fall_and_an_equal_one_never_revives(
            state in any_state(), incarnation in 0u32..6, claim in any_claim(),
        ) {
            let before = Known { state, incarnation, is_old: false };
            let after = after(Some(before), claim).unwrap();
            let reclaimed = matches!(claim, Claim::Alive { address_differs: true, .. }) && state == Left;
            if !reclaimed {
                prop_assert!(after.incarnation >= incarnation);
                if after.incarnation == incarnation {
                    prop_assert!(after.state >= state);
                }
                if !state.is_live() && after != before {
                    prop_assert!(after.incarnation > incarnation && (after.state == Alive || after.state == state));
                }
            }
        }

        /// The order in which claims about a node arrive does not matter. The node is alive in the end exactly if its
        /// greatest alive incarnation exceeds every incarnation at which it was accused.
        #[test]
        fn accused_incarnation_never_revives_a_node(
            state in any_state(), incarnation in 1u32..6, claims in prop::collection::vec(any_claim(), 0..12),
        ) {
            let (mut lived, mut accused) = if state == Alive { (incarnation, 0) } else { (0, incarnation) };
            let mut now = known(state, incarnation);
            for claim in claims {
                if incarnation_of(claim) == 0 || matches!(claim, Claim::Alive { address_differs: true, .. }) {
                    continue;
                }
                now = after(now, claim);
                let side = if matches!(claim, Claim::Alive { .. }) { &mut lived } else { &mut accused };
                *side = incarnation_of(claim).max(*side);
                let now = now.unwrap();
                prop_assert_eq!((now.incarnation, now.state == Alive), (lived.max(accused), lived > accused));
            }
        }

        #[test]
        fn order_of_alive_claims_and_one_accusation_is_irrelevant(
            lives in prop::collection::vec(1u32..9, 0..5), accusation in (1u32..9, 0u8..3), place in 0usize..5,
        ) {
            let accused = match accusation {
                (incarnation, 0) => suspect(incarnation),
                (incarnation, 1) => dead(incarnation),
                (incarnation, _) => left(incarnation),
            };
            let mut claims: Vec<Claim> = lives.iter().copied().map(alive).collect();
            claims.insert(place.min(claims.len()), accused);
            let end = claims.iter().fold(known(Alive, 1), |known, claim| after(known, *claim)).unwrap();
            let last_life = lives.iter().copied().max().unwrap_or(1);
            prop_assert_eq!(end.incarnation, last_life.max(accusation.0));
            prop_assert_eq!(end.state == Alive, last_life > accusation.0);
        }

        #[test]
        fn claims_about_self_are_refuted_or_ignored(
            own_incarnation in 1u32..6, claim in any_claim(),
        ) {
            match evaluate(known(Alive, own_incarnation), claim, ME) {
                Refute => prop_assert!(refutation(own_incarnation, incarnation_of(claim)) > Some(incarnation_of(claim).max(own_incarnation))),
                verdict => prop_assert!(matches!(verdict, Ignore | Conflict)),
            }
        }
    }
}
