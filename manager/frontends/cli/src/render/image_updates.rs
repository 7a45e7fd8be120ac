//! The output of `outdated`.

use super::display_version;
use super::output::{Column, List};
use proto::v1::NewerImage;

pub(crate) fn newer_images(images: &[NewerImage]) -> List {
    let columns: &[Column<'_, NewerImage>] = &[
        ("SERVICE", "Service", &|it| it.service.as_str().into()),
        ("CURRENT", "", &|it| display_version(&it.current).into()),
        ("", "Current", &|it| it.current.as_str().into()),
        ("NEWEST", "", &|it| display_version(&it.newest).into()),
        ("", "Newest", &|it| it.newest.as_str().into()),
        ("AUTOMATIC UPDATE", "NextUpdate", &|it| {
            it.next_update.as_str().into()
        }),
        ("NOTE", "Note", &|it| it.remark.as_str().into()),
    ];
    List::new(images, columns)
}
