//! Processor models of guests without KVM. Records contain their names, so the features of a model never change.

/// Model of new machines. Current distributions require the level x86-64-v2, and some of them x86-64-v3.
pub(crate) const DEFAULT: &str = "x86-64-v3";
/// Model with which nodes of commit `aaa05ce` run all machines.
pub(crate) const QEMU64: &str = "qemu64";

/// Returns the value of the option `-cpu` for a model.
pub(crate) fn option(model: &str) -> Option<&'static str> {
    MODELS.iter().find(|it| it.0 == model).map(|it| it.1)
}

/// Returns the model for a value of the option `-cpu`.
pub(crate) fn model(option: &str) -> Option<&'static str> {
    MODELS.iter().find(|it| it.1 == option).map(|it| it.0)
}

/// The features are listed, because the meaning of `max` depends on the version of QEMU, and because guests slow themselves down to
/// mitigate the flaws of named Intel models. Without `xsaveopt`, QEMU does not let Linux enable `xsave`, and Linux hangs.
const MODELS: [(&str, &str); 3] = [
    (QEMU64, "qemu64"),
    ("x86-64-v2", "qemu64,+popcnt,+sse4.1,+sse4.2,+ssse3"),
    (
        DEFAULT,
        "qemu64,+popcnt,+sse4.1,+sse4.2,+ssse3,+abm,+avx,+avx2,+bmi1,+bmi2,+f16c,+fma,+movbe,+xsave,+xsaveopt",
    ),
];
