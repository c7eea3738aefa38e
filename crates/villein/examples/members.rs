//! Joins a cluster and prints each change of its members: `members NAME ADDRESS:PORT [SEED ...]`.

use std::net::SocketAddr;
use villein::{Builder, MemberChange};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let (name, bind) = args.next().zip(args.next()).ok_or("usage: members NAME ADDRESS:PORT [SEED ...]")?;
    futures_lite::future::block_on(async {
        let cluster = Builder::new(name).bind(bind.parse::<SocketAddr>()?).seeds(args).start().await?;
        let mut changes = cluster.member_changes();
        while let Some(change) = changes.next().await {
            match change {
                MemberChange::Joined(member) => println!("{} has joined at {}", member.name, member.addr),
                MemberChange::Updated(member) => println!("{} has the tags {:?}", member.name, member.tags),
                other => println!("{} is gone: {:?}", other.member().name, other.member().status),
            }
        }
        Ok(())
    })
}
