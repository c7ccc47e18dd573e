//! Plays the directed cases without their bugs. `cargo museum` plays them with the bugs.

#[test]
fn every_directed_case_holds() {
    let broken = sim::model::directed::broken_cases();
    assert!(broken.is_empty(), "{broken:#?}");
}
