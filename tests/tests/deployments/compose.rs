//! The file for Docker Compose, as that program reads it. The test then runs its services.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests::{Machines, eventually};

use super::{
    TIMEOUT, block,
    engine::{Container, Engine, MACHINE_COUNT, Spec},
    items, shell, text,
};

/// Returns the services of the manual's file, with further flags.
fn services(engine: &Engine, flags: &str) -> Result<Value> {
    let lines = block("containers.md", "Docker Compose")?;
    let line = lines.lines().find(|line| line.starts_with("sheaf ")).context("a command")?;
    let read = "docker-compose --profile commands config --format json";
    let mut file: Value = serde_json::from_str(&shell(engine.folder(), &format!("{line} {flags}\n{read}"))?)?;
    Ok(file["services"].take())
}

fn spec(engine: &Engine, service: &Value) -> Result<Spec> {
    let entrypoint = service["entrypoint"].as_array().cloned().unwrap_or_else(|| vec!["sheaf".into()]);
    let environment = service["environment"].as_object().into_iter().flatten();
    let mut volumes = Vec::new();
    for volume in items(&service["volumes"]) {
        let source =
            engine.volume(&text(&volume["source"]))?.join(volume["volume"]["subpath"].as_str().unwrap_or(""));
        volumes.push((source, text(&volume["target"]), volume["read_only"] == true));
    }
    for target in items(&service["tmpfs"]) {
        volumes.push((engine.empty_volume()?, text(target), false));
    }
    Ok(Spec {
        command: entrypoint.iter().chain(items(&service["command"])).map(text).collect(),
        environment: environment.map(|(name, value)| (name.clone(), text(value))).collect(),
        volumes,
        user: text(&service["user"]),
        working_dir: service["working_dir"].as_str().map(str::to_owned),
    })
}

fn start_store(engine: &mut Engine, services: &Value, number: usize) -> Result<Container> {
    let name = format!("store-{number}");
    let store = engine.start(spec(engine, &services[&name])?)?;
    engine.set_name(&name, Some(&store))?;
    Ok(store)
}

async fn passes_check(engine: &Engine, services: &Value, store: &Container) -> Result<String> {
    let check: Vec<_> = items(&services["store-1"]["healthcheck"]["test"]).iter().skip(1).map(text).collect();
    engine.exec(store, &check).await
}

async fn is_healthy(engine: &Engine, services: &Value, stores: &[Container]) -> Result<()> {
    let mut status = spec(engine, &services["sheaf"])?;
    status.command.push("status".to_owned());
    eventually("a healthy cluster", TIMEOUT, async || {
        for store in stores {
            passes_check(engine, services, store).await?;
        }
        let status = engine.complete(&status).await?;
        ensure!(
            status.starts_with("Healthy") && status.matches("  up  ").count() == stores.len(),
            "{status}"
        );
        Ok(())
    })
    .await
}

#[test]
fn a_cluster_starts_finds_a_store_again_grows_and_is_backed_up() -> Result<()> {
    Machines::run(MACHINE_COUNT, async |machines| {
        let mut engine = Engine::new(machines)?;
        let three = services(&engine, "")?;
        engine.complete(&spec(&engine, &three["certs"])?).await?;
        let mut stores =
            (1..=3).map(|number| start_store(&mut engine, &three, number)).collect::<Result<Vec<_>>>()?;
        assert!(
            passes_check(&engine, &three, &stores[0]).await.is_err(),
            "no store is healthy before `init`"
        );
        engine.complete(&spec(&engine, &three["init"])?).await?;
        is_healthy(&engine, &three, &stores).await?;

        engine.stop(stores.remove(0)).await?;
        stores.push(start_store(&mut engine, &three, 1)?);
        is_healthy(&engine, &three, &stores).await?;

        let four = services(&engine, "--stores 4")?;
        assert_eq!(four["store-3"], three["store-3"], "a further store would restart the others");
        engine.complete(&spec(&engine, &four["certs"])?).await?;
        stores.push(start_store(&mut engine, &four, 4)?);
        is_healthy(&engine, &four, &stores).await?;

        let backup = engine.start(spec(&engine, &four["backup"])?)?;
        eventually("a backup, and its pruning", TIMEOUT, async || {
            ensure!(backup.command_name()? == "sleep", "{}", backup.log());
            Ok(())
        })
        .await?;
        shell(&engine.volume("backups")?, "sheaf backup verify backups").map(drop)
    })
}
