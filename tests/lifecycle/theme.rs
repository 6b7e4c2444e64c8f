//! What a year is about. Each theme has its own cluster, steps and checks, so that a step pays only for the probes of its theme.

use crate::{conclave::Conclave, dice::Dice};
use conclave_testkit::BINARY;
use std::process::Command;

pub(crate) struct Theme {
    pub name: &'static str,
    /// The number of steps in a full year.
    pub length: usize,
    /// Every year starts with these, so that its other steps have something to act on.
    pub opening: &'static [&'static str],
    /// The name and weight of each step that the binary supports.
    pub steps: Vec<(&'static str, u64)>,
    pub checks: Vec<&'static str>,
    /// Takes the number of nodes.
    pub start: fn(usize) -> Box<dyn World>,
}

/// A cluster, and the facts that the steps have created so far.
pub(crate) trait World {
    fn conclave(&self) -> &Conclave;

    /// Returns `None`, and changes nothing, if the step does not apply.
    fn take(&mut self, step: PlannedStep, is_checked: bool) -> Option<StepReport>;
}

/// A step takes its arguments from its dice and from Conclave's output, never from probes or checks, so that shrinking can
/// replay it without them.
pub(crate) struct Step<Action> {
    pub name: &'static str,
    /// How often it occurs in a deck.
    weight: u64,
    pub action: Action,
    /// A command, and a word of its help that older releases lack.
    requirement: Option<(&'static str, &'static str)>,
}

#[derive(Clone, Copy)]
pub(crate) struct PlannedStep {
    pub name: &'static str,
    pub weight: u64,
    pub number: u64,
    pub dice: Dice,
}

pub(crate) struct StepReport {
    pub is_success: bool,
    pub checks: Vec<(&'static str, Verdicts)>,
}

#[derive(Default)]
pub(crate) struct Verdicts {
    pub has_applied: bool,
    /// Each has a kind, which tells distinct failures apart, and the details.
    pub failures: Vec<(String, String)>,
}

impl Theme {
    /// An endless plan. Steps are dealt from shuffled decks, so that a single year has most kinds.
    pub(crate) fn plan(&self, seed: u64) -> impl Iterator<Item = PlannedStep> {
        let mut dice = Dice(seed);
        let mut arguments = Dice(dice.roll());
        let opening = self
            .opening
            .iter()
            .map(|name| self.steps.iter().find(|step| step.0 == *name).expect("a step"));
        let cards = self
            .steps
            .iter()
            .flat_map(|step| (0..step.1).map(move |copy| (format!("{} {copy}", step.0), step)));
        let decks = std::iter::repeat_with(move || dice.shuffle(cards.clone()));
        opening
            .chain(decks.flatten())
            .zip(1..)
            .map(move |(&(name, weight), number)| PlannedStep {
                name,
                weight,
                number,
                dice: Dice(arguments.roll()),
            })
    }
}

impl<Action> Step<Action> {
    pub(crate) const fn new(name: &'static str, weight: u64, action: Action) -> Self {
        Self {
            name,
            weight,
            action,
            requirement: None,
        }
    }

    pub(crate) const fn requiring(mut self, command: &'static str, word: &'static str) -> Self {
        self.requirement = Some((command, word));
        self
    }

    /// Its name and weight, if the binary supports it.
    pub(crate) fn card(&self) -> Option<(&'static str, u64)> {
        if let Some((command, word)) = self.requirement {
            let help = Command::new(*BINARY)
                .args(command.split(' '))
                .arg("--help")
                .output();
            if !String::from_utf8_lossy(&help.expect("the CLI runs").stdout).contains(word) {
                println!("This binary cannot {}.", self.name);
                return None;
            }
        }
        Some((self.name, self.weight))
    }
}

impl Verdicts {
    pub(crate) fn of(check: impl FnOnce(&mut Self)) -> Self {
        let mut verdicts = Self::default();
        check(&mut verdicts);
        verdicts
    }

    pub(crate) fn require(&mut self, holds: bool, kind: &str, detail: impl FnOnce() -> String) {
        self.has_applied = true;
        if !holds {
            self.failures.push((kind.to_owned(), detail()));
        }
    }
}
