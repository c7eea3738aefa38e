//! Who is charged for the use of what clients share: requests, watches, bytes and connections.
//!
//! Invariant: no account can use up the allowance of another. Only tokens also have a common bound, which takes several to reach.

use std::collections::BTreeMap;

use crate::limits::TOKEN_ALLOWANCES;
use xxhash_rust::xxh64::xxh64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Account {
    /// The generated files and the jobs of this agent.
    Templates,
    /// Clients that may do everything.
    Operator,
    /// Clients with the token that has this hash.
    Token(u64),
    /// All other clients.
    Anonymous,
}

/// How much of one resource each account uses.
#[derive(Debug, Default)]
pub struct Ledger(BTreeMap<Account, usize>);

impl Account {
    pub fn of_token(token: &[u8]) -> Account {
        Account::Token(xxh64(token, 0))
    }

    pub fn is_token(self) -> bool {
        matches!(self, Account::Token(_))
    }
}

impl Ledger {
    pub fn add(&mut self, account: Account, amount: usize) {
        if amount > 0 {
            *self.0.entry(account).or_default() += amount;
        }
    }

    pub fn subtract(&mut self, account: Account, amount: usize) {
        let rest = self.0.remove(&account).unwrap_or(0).checked_sub(amount);
        self.add(account, rest.expect("only what was added is subtracted"));
    }

    /// Whether the account has used up this allowance, or is a token and all tokens have used up theirs.
    pub fn is_exhausted(&self, account: Account, allowance: usize) -> bool {
        let tokens = self.0.iter().filter(|(other, _)| other.is_token());
        self.0.get(&account).is_some_and(|used| *used >= allowance)
            || account.is_token()
                && tokens.map(|(_, used)| allowance.min(*used)).sum::<usize>() >= TOKEN_ALLOWANCES * allowance
    }

    /// The account that uses most.
    pub fn largest(&self) -> Option<Account> {
        self.0.iter().max_by_key(|(_, used)| **used).map(|(account, _)| *account)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exhausted_tokens_leave_the_other_classes_their_allowance() {
        let mut ledger = Ledger::default();
        let exhausted = |ledger: &Ledger| {
            [Account::Token(0), Account::Token(9), Account::Operator, Account::Templates, Account::Anonymous]
                .map(|account| ledger.is_exhausted(account, 10))
        };
        ledger.add(Account::Token(0), 1000);
        assert_eq!(exhausted(&ledger), [true, false, false, false, false]);
        (1..TOKEN_ALLOWANCES as u64).for_each(|token| ledger.add(Account::Token(token), 10));
        assert_eq!(exhausted(&ledger), [true, true, false, false, false]);
        ledger.subtract(Account::Token(0), 991);
        assert_eq!(exhausted(&ledger), [false; 5]);
    }
}
