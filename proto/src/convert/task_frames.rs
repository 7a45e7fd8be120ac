//! Constructors for the frames of `Control.AccessTask`.

use crate::v1::{self, task_frame::Of};

impl From<Of> for v1::TaskFrame {
    fn from(of: Of) -> v1::TaskFrame {
        v1::TaskFrame { of: Some(of) }
    }
}

impl From<v1::TaskFrame> for v1::Frame {
    fn from(frame: v1::TaskFrame) -> v1::Frame {
        v1::Frame {
            of: Some(v1::frame::Of::Task(frame)),
        }
    }
}
