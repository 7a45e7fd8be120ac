//! Output of `skep node stolen`.

use super::wrapped;
use client::TheftStep;

pub(crate) fn steps(steps: &[TheftStep], columns: Option<usize>) -> String {
    if steps.is_empty() {
        return "Nothing is left to do.\n".to_owned();
    }

    let mut text = "Left to do:\n".to_owned();
    for TheftStep {
        number,
        what,
        remedy,
    } in steps
    {
        let mark = number.map_or("-".to_owned(), |it| it.to_string());
        text += &wrapped(
            &format!("{mark:>3}  "),
            &format!("{what}: {remedy}"),
            columns,
        );
    }

    if steps.iter().any(|it| it.number.is_some()) {
        text += "\nMark a step as done with `skep node stolen --done NUMBER`.\n";
    }
    text
}
