//! Short forms of the benchmarks, which keep them working.

mod comparisons;
mod scale;
