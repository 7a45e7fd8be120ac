//! Plans and deploys the Compose file of the editor. Only the file whose plan the visitor has seen
//! is deployed.
//!
//! The button "Update images" deploys a stack's stored file with the newest images. If that would
//! change anything else, it opens the editor with the plan instead.

use crate::actions;
use crate::error::PageError;
use crate::fields::Fields;
use crate::session::fingerprint;
use client::stack::{DeployOptions, PastedFile, Purpose, StackPlan};
use client::{Client, Event, Risks};
use common::Name;
use common::image::ResolveImage;
use std::sync::{Arc, Mutex, PoisonError};

/// A form with this field has no file, and asks for the newest images.
pub(crate) const UPDATES_IMAGES: &str = "update-images";

/// The content of the editor.
#[derive(Clone, Default)]
pub(crate) struct Draft {
    pub(crate) stack: String,
    pub(crate) text: String,
    /// The content of `.env`.
    pub(crate) env_file: String,
    pub(crate) prunes: bool,
    pub(crate) pulls: bool,
}

/// What the editor shows below the file.
#[derive(Default)]
pub(crate) struct Review {
    pub(crate) plan: Option<StackPlan>,
    pub(crate) warnings: Vec<String>,
    pub(crate) errors: Vec<String>,
}

pub(crate) enum Outcome {
    Deployed(Name),
    UpToDate(Name),
    Reviewed(Box<Review>),
}

impl Draft {
    pub(crate) async fn of(client: &Client, form: &Fields) -> Result<Draft, PageError> {
        // Browsers send each line break of a form as two characters.
        let text_of = |field| form.text(field).replace("\r\n", "\n");

        let mut draft = Draft {
            stack: form.text("stack").trim().to_owned(),
            text: text_of("file"),
            env_file: text_of("env"),
            prunes: form.has("prune"),
            pulls: form.has("pull"),
        };
        if form.has(UPDATES_IMAGES) {
            draft.text = client.stack_file(&form.parse("stack")?).await?.text;
            draft.pulls = true;
        }
        Ok(draft)
    }

    /// The button that deploys has this value, which no longer fits after an edit.
    pub(crate) fn fingerprint(&self) -> String {
        let Draft {
            stack,
            text,
            env_file,
            prunes,
            pulls,
        } = self;
        fingerprint(&format!("{stack}\n{prunes}\n{pulls}\n{env_file:?}\n{text}"))
    }

    fn options(&self) -> DeployOptions {
        let mut options = DeployOptions {
            prune: self.prunes,
            ..DeployOptions::default()
        };
        if self.pulls {
            options.resolve_image = ResolveImage::Always;
        }
        options
    }
}

/// The loader runs on a thread of its own: a large file must not delay Raft.
pub(crate) async fn submit(client: &Client, draft: &Draft, form: &Fields) -> Outcome {
    let warnings = Arc::new(Mutex::new(Vec::new()));
    let collected = Arc::clone(&warnings);
    let client = client.clone().on_event(move |event| {
        let mut warnings = collected.lock().unwrap_or_else(PoisonError::into_inner);
        warnings.extend(warning_of(event));
    });

    let draft = draft.clone();
    let form = form.clone();
    let runtime = tokio::runtime::Handle::current();
    let work = move || runtime.block_on(Box::pin(plan_or_deploy(&client, &draft, &form)));
    let result = match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => Err(PageError::BadField {
            reason: error.to_string(),
        }),
    };

    let mut review = match result {
        Ok(Outcome::Reviewed(review)) => review,
        Ok(outcome) => return outcome,
        Err(error) => Box::new(Review {
            errors: error.to_string().lines().map(str::to_owned).collect(),
            ..Review::default()
        }),
    };
    review.warnings = std::mem::take(&mut warnings.lock().unwrap_or_else(PoisonError::into_inner));
    Outcome::Reviewed(review)
}

async fn plan_or_deploy(
    client: &Client,
    draft: &Draft,
    form: &Fields,
) -> Result<Outcome, PageError> {
    let file = PastedFile {
        stack: form.parse("stack")?,
        text: draft.text.clone(),
        env_file: draft.env_file.clone(),
    };

    if form.text("planned") == draft.fingerprint()
        && deploy(client, &file, draft, actions::risks(form)).await?
    {
        return Ok(Outcome::Deployed(file.stack));
    }

    let prepared = client.prepare_pasted_stack(&file, draft.options(), Purpose::Plan);
    let plan = prepared.await?.plan(&[]).await?;

    if form.has(UPDATES_IMAGES) && plan.warnings.is_empty() && plan.changes_only_images() {
        if plan.services.iter().all(|it| it.is_unchanged()) {
            return Ok(Outcome::UpToDate(file.stack));
        }
        if deploy(client, &file, draft, Risks::Refuse).await? {
            return Ok(Outcome::Deployed(file.stack));
        }
    }

    Ok(Outcome::Reviewed(Box::new(Review {
        plan: Some(plan),
        ..Review::default()
    })))
}

/// Returns `false` if there is a risk that the visitor hasn't seen. The next plan shows it.
async fn deploy(
    client: &Client,
    file: &PastedFile,
    draft: &Draft,
    risks: Risks,
) -> Result<bool, PageError> {
    let prepared = client.prepare_pasted_stack(file, draft.options(), Purpose::Deploy);

    match prepared.await?.deploy(risks).await {
        Ok(_) => Ok(true),
        Err(client::Error::Unconfirmed { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn warning_of(event: Event) -> Option<String> {
    match event {
        Event::Warning(text) | Event::Stale { reason: text } => Some(text),
        Event::ComposeWarning(problem) => Some(problem.to_string()),
        Event::ImageIsPulled(_)
        | Event::ImageIsFromElsewhere(_)
        | Event::ComposeFilesFound(_)
        | Event::SecretGenerated(_)
        | Event::DockerLoginUnreadable { .. }
        | Event::LoginKept { .. }
        | Event::UnlockKeyNotDelivered { .. } => None,
    }
}
