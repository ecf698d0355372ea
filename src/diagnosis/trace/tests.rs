//! Tests traces of small scripted runs.
