//! A leader-elected job on tokio. Run `leader 1`, `leader 2` and `leader 3`, and then kill the one that works.

mod job;

use std::net::Ipv4Addr;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let number: u8 = std::env::args().nth(1).ok_or("usage: leader 1|2|3")?.parse()?;
    let cluster = villein::Builder::new(format!("app{number}"))
        .bind((Ipv4Addr::new(127, 0, 0, number), 7950))
        .seeds(["127.0.0.1:7950", "127.0.0.2:7950", "127.0.0.3:7950"])
        .voters(["app1", "app2", "app3"])
        .start()
        .await?;
    tokio::select! {
        result = job::run(&cluster, async |token| println!("working with the token {token}")) => result?,
        result = tokio::signal::ctrl_c() => result?,
    }
    // The job has stopped and its lease is released, so another member takes over at once.
    cluster.leave().await;
    Ok(())
}
