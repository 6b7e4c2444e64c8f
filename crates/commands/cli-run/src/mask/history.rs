//! The values to hide: the current ones, and earlier ones that the program may still print.

use super::forms::{Form, forms_of};
use zeroize::Zeroizing;

/// The limit on the forms of values that are no longer in use.
const RETIRED_FORM_BYTES_MAX: usize = 1 << 20;

type ValueList = Vec<Zeroizing<Vec<u8>>>;

#[derive(Default)]
pub(super) struct History {
    /// These stay, because with `--signal` the program keeps its first variables.
    first: Option<ValueList>,
    current: ValueList,
    /// The newest come first.
    earlier: ValueList,
}

impl History {
    /// Makes these values the current ones, and returns the forms of all values to hide.
    pub(super) fn advance(&mut self, values: ValueList) -> Vec<Form> {
        let first = self.first.get_or_insert_with(|| values.clone());
        let previous = std::mem::replace(&mut self.current, values);
        // The program has the previous values until it has restarted or reloaded.
        let values_in_use = [&self.current, &previous, &*first].into_iter().flatten();
        let mut values_in_use: Vec<&[u8]> = values_in_use.map(|value| &value[..]).collect();
        values_in_use.sort_unstable();
        values_in_use.dedup();
        let all_forms = values_in_use.iter().map(|value| forms_of(value, usize::MAX));
        let mut forms: Vec<Form> = all_forms.flatten().flatten().collect();

        let mut free_bytes = RETIRED_FORM_BYTES_MAX;
        self.earlier.retain(|value| {
            if values_in_use.binary_search(&&value[..]).is_ok() {
                return false;
            }
            let value_forms = forms_of(value, free_bytes).unwrap_or_default();
            free_bytes -= value_forms.iter().map(|form| form.len()).sum::<usize>();
            let is_kept = !value_forms.is_empty();
            forms.extend(value_forms);
            is_kept
        });
        self.earlier.splice(..0, previous);
        forms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_rotated_values_are_forgotten() {
        // The forms of each value have more than a tenth of the limit, and less than a third.
        let value = |index: u8| Zeroizing::new(vec![b'a' + index; 20_000]);
        let (mut history, mut forms) = (History::default(), Vec::new());
        for index in 0..16 {
            forms = history.advance(vec![value(index)]);
        }
        for index in [0, 11, 12, 13, 14, 15] {
            assert!(forms.contains(&value(index)), "{index}");
        }
        assert!(!forms.contains(&value(1)) && history.earlier.len() <= 11);
    }
}
