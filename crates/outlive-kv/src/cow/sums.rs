//! Lengths of runs, and their sums (a Fenwick tree): finds the run of an index, or the index of a
//! run, in logarithmic time.

/// Entry `at` holds the sum of as many lengths, up to and including its own, as the lowest set bit
/// of `at + 1` says.
#[derive(Clone, Debug, Default)]
pub(super) struct Sums(Vec<usize>);

impl FromIterator<usize> for Sums {
    fn from_iter<I: IntoIterator<Item = usize>>(lengths: I) -> Self {
        let mut sums: Vec<usize> = lengths.into_iter().collect();
        for at in 1..=sums.len() {
            let next = at + at.isolate_lowest_one();
            if next <= sums.len() {
                sums[next - 1] += sums[at - 1];
            }
        }
        Self(sums)
    }
}

impl Sums {
    /// The sum of the first `count` lengths.
    pub(super) fn of_first(&self, count: usize) -> usize {
        let (mut at, mut sum) = (count, 0);
        while at > 0 {
            sum += self.0[at - 1];
            at -= at.isolate_lowest_one();
        }
        sum
    }

    /// Adds to one length, or subtracts from it.
    pub(super) fn add(&mut self, run: usize, change: isize) {
        let mut at = run + 1;
        while let Some(sum) = self.0.get_mut(at - 1) {
            *sum = sum.wrapping_add_signed(change);
            at += at.isolate_lowest_one();
        }
    }

    /// The run that has the item with this index, and the index within it. Behind the last item
    /// this is the number of runs.
    pub(super) fn find(&self, mut index: usize) -> (usize, usize) {
        let mut run = 0;
        let mut step = self.0.len().checked_ilog2().map_or(0, |bits| 1 << bits);
        while step > 0 {
            if let Some(sum) = self.0.get(run + step - 1).filter(|sum| **sum <= index) {
                index -= sum;
                run += step;
            }
            step /= 2;
        }
        (run, index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_finds_what_a_linear_search_finds() {
        let mut lengths: Vec<usize> = (0..37).map(|run| run * 7 % 5 + 1).collect();
        let mut sums: Sums = lengths.iter().copied().collect();
        sums.add(20, 6);
        sums.add(3, -1);
        lengths[20] += 6;
        lengths[3] -= 1;
        let mut index = 0;
        for (run, length) in lengths.iter().enumerate() {
            assert_eq!(sums.of_first(run), index);
            for at in 0..*length {
                assert_eq!(sums.find(index), (run, at));
                index += 1;
            }
        }
        assert_eq!((sums.of_first(37), sums.find(index)), (index, (37, 0)));
        assert_eq!(Sums::default().find(0), (0, 0));
    }
}
