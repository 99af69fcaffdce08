//! The console in headless Chromium, which `make console` runs. With `REWRITE=1` the tests write the pictures of the manual, and
//! with `PICTURES=FOLDER` one of each page that they look at, on each screen.

pub(crate) mod browser;
mod map;
mod pages;
mod reading;

use std::{env, path::Path, time::Duration};

use anyhow::{Result, ensure};
use serde_json::json;
use tests::Cluster;

use self::browser::{Browser, DESKTOP, PHONE};

const TIMEOUT: Duration = Duration::from_secs(120);

/// An expression for the flaws of a page on its screen. Only a table may scroll sideways. The least contrast is that of WCAG.
const FLAWS: &str = r#"(() => {
    const light = (colour) => colour.match(/[\d.]+/g).slice(0, 3).map((part) => (part / 255) ** 2.2)
        .reduce((sum, part, at) => sum + part * [0.2126, 0.7152, 0.0722][at], 0.05);
    const behind = (it) => {
        const colour = getComputedStyle(it).backgroundColor;
        return colour.endsWith(", 0)") ? behind(it.parentElement) : colour;
    };
    const contrast = (it) => light(getComputedStyle(it).color) / light(behind(it));
    const all = (selector) => [...document.querySelectorAll(selector)];
    return {
        is_dark: light(behind(document.body)) < 0.2,
        too_wide: all("body *:not(.table *, svg *)").filter((it) => it.getBoundingClientRect().right > screen.width).map((it) => it.outerHTML),
        faint: all("h1, h2, p, a, small, td, th, dd, code").filter((it) => Math.max(contrast(it), 1 / contrast(it)) < 4.5).map((it) => it.outerHTML),
        tiny: all("figure text").filter((it) => it.getBoundingClientRect().height < 9).length,
        foreign: performance.getEntriesByType("resource").filter((it) => !it.name.startsWith(location.origin)).length,
    };
})()"#;

impl Browser {
    /// Opens the console of the first store.
    async fn at_console(cluster: &Cluster) -> Result<Browser> {
        let mut browser = Browser::open(&format!("http://{}/", cluster.addresses()[0])).await?;
        // Until the page is there, a new address would go to the blank one before it.
        browser.shows("#verdict", "").await.map(|()| browser)
    }

    async fn go_to(&mut self, hash: &str) -> Result<()> {
        self.evaluate(&format!("location.hash = {hash:?}")).await.map(drop)
    }

    /// Checks the page on a desktop and on a phone, light and dark.
    async fn look(&mut self, name: &str) -> Result<()> {
        for (screen, scheme) in [(PHONE, "light"), (PHONE, "dark"), (DESKTOP, "dark"), (DESKTOP, "light")] {
            self.set_screen(screen, scheme).await?;
            let name = format!("{name}-{}-{scheme}", screen.0);
            let flaws = self.evaluate(&FLAWS.replace("screen.width", &screen.0.to_string())).await?;
            if let Some(folder) = env::var_os("PICTURES") {
                self.write_picture(Path::new(&folder).join(format!("{name}.png")), true).await?;
            }
            let none =
                json!({ "is_dark": scheme == "dark", "too_wide": [], "faint": [], "tiny": 0, "foreign": 0 });
            ensure!(flaws == none, "{name}: {flaws:#}");
        }
        Ok(())
    }
}
