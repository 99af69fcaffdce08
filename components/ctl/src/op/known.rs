//! The search for operations. Placement keeps most of them; a split and a drain of leaders are local to one store.

use std::cell::Cell;

use proto::{
    admin::{ListLocalOperationsRequest, ListOperationsRequest},
    placement::{OperationRow, OperationState},
};
use tonic::Status;

use crate::{Code, Context, Failure, Result, context::Admin, output::Answer, units};

/// The operations that a store has found.
#[derive(Default)]
pub(crate) struct Known {
    pub(crate) rows: Vec<OperationRow>,
    /// True if placement does not answer.
    pub(crate) is_from_memory: bool,
    silent_store_ids: Vec<u64>,
}

impl Context {
    /// Returns the operations that run and, if wanted, those that have ended.
    pub(crate) async fn operations(&self, has_ended: bool) -> Result<Known> {
        let mut known = self.placement_operations(has_ended).await?.and(self.local_operations().await?);
        known.rows.retain(|row| has_ended || row.state() == OperationState::Running);
        Ok(known)
    }

    /// Returns one operation as it is now. It asks all stores only if placement does not have it.
    pub(super) async fn operation(&self, id: u64) -> Result<OperationRow> {
        let mut known = self.placement_operations(true).await?;
        if known.is_from_memory {
            // A wait must not end on a remembered state.
            known.rows.clear();
        }
        match known.find(id) {
            Ok(row) => Ok(row),
            Err(_) => known.and(self.local_operations().await?).find(id),
        }
    }

    pub(crate) async fn local_operations(&self) -> Result<Known> {
        let request = ListLocalOperationsRequest::default();
        let answer = self
            .gather("ask for the operations", async |mut store| store.list_local_operations(request).await)
            .await?;
        Ok(Known {
            rows: answer.operations,
            is_from_memory: false,
            silent_store_ids: answer.silent_store_ids,
        })
    }

    async fn placement_operations(&self, has_ended: bool) -> Result<Known> {
        let request = ListOperationsRequest { has_ended, ..ListOperationsRequest::default() };
        // A store that answers from memory may be cut off, and the next one may reach placement.
        let remembered = Cell::new(None);
        let question = async |mut admin: Admin| {
            let answer = admin.list_operations(request).await?;
            if !answer.get_ref().is_from_memory {
                return Ok(answer);
            }
            remembered.set(Some(answer.into_inner()));
            Err(Status::unavailable("placement does not answer"))
        };
        let answer = self
            .request("ask for the operations", question)
            .await
            .or_else(|failure| remembered.take().ok_or(failure))?;
        Ok(Known { rows: answer.operations, is_from_memory: answer.is_from_memory, ..Known::default() })
    }
}

impl Known {
    pub(crate) fn find(&self, id: u64) -> Result<OperationRow> {
        self.rows.iter().find(|row| row.id == id).cloned().ok_or_else(|| match self.gap() {
            Some(gap) => {
                Failure::new(Code::Unavailable, format!("operation {id} is not known now")).hint(gap)
            }
            None => Failure::new(Code::NotFound, format!("there is no operation {id}"))
                .hint("`sheaf op list --ended` shows them; the oldest ones are forgotten"),
        })
    }

    /// Adds to an answer which operations it lacks, and its age.
    pub(super) async fn qualify(&self, context: &Context, answer: Answer) -> Result<Answer> {
        let mut status = if self.is_from_memory { context.status().await? } else { Default::default() };
        // Placement may have returned between the two questions.
        status.is_from_memory = self.is_from_memory;
        Ok(answer.dated(&status).foot(self.gap()).code_if(self.is_from_memory, Code::Partial))
    }

    fn gap(&self) -> Option<String> {
        let silent = match (self.is_from_memory, self.silent_store_ids.as_slice()) {
            (true, _) => "placement".to_owned(),
            (false, []) => return None,
            (false, ids) => units::stores(ids),
        };
        Some(format!("There is no answer from {silent}, so operations may be missing: sheaf status"))
    }

    fn and(mut self, local: Known) -> Known {
        self.rows.extend(local.rows);
        self.rows.sort_by_key(|row| (row.created_at_millis, row.id));
        Known { silent_store_ids: local.silent_store_ids, ..self }
    }
}
