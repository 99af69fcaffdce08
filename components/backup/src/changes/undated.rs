//! The undated times of the cluster, in objects named `undated/REVISION`. The one of the highest revision of the settings counts.
//!
//! A correction of the clocks concerns earlier times too, so no segment could hold them. They are saved before the first segment
//! whose times they touch.

use std::cell::RefCell;

use types::{WallTime, feed::Undated};

use crate::{Objects, Origin, Repository, Result, error::if_usable, limits::SEGMENT_BYTES_MAX};

/// The newest object's revision, and its times if it can be read.
pub(super) type Saved = (u64, Option<Undated>);

impl<O: Objects> Repository<O> {
    pub(super) async fn undated(&self) -> Result<Saved> {
        let names = self.objects.list("undated").await?;
        let revisions = names.keys().filter_map(|name| name.strip_prefix("undated/")?.parse().ok());
        let Some(revision) = revisions.max() else { return Ok((0, Some(Undated::default()))) };
        let content = if_usable(self.get_part(&name_of(revision), SEGMENT_BYTES_MAX).await)?;
        let spans = content.and_then(|bytes| serde_json::from_slice::<Vec<[u64; 2]>>(&bytes).ok());
        Ok((
            revision,
            spans.map(|it| it.into_iter().map(|[from, to]| (WallTime(from), WallTime(to))).collect()),
        ))
    }

    pub(super) async fn save_undated(&self, origin: &Origin, saved: &RefCell<Saved>) -> Result<()> {
        let ((revision, undated), (saved_revision, known)) = (&origin.undated, saved.borrow().clone());
        if *revision >= saved_revision && known.as_ref() != Some(undated) {
            let spans = Vec::from_iter(undated.spans().iter().map(|(from, to)| [from.0, to.0]));
            let (name, content) = (name_of(*revision), serde_json::to_vec(&spans).expect("they are numbers"));
            self.objects.put(&name, self.seal(&name, &content)).await?;
            saved.replace((*revision, Some(undated.clone())));
        }
        Ok(())
    }
}

fn name_of(revision: u64) -> String {
    format!("undated/{revision}")
}
