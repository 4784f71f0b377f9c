//! Parses a distribution of delays, such as `91% pareto(0.2ms, 10) + 9% exp(0.6ms)`, into the quantiles that a plan holds.

use quorate_traces::Quantiles;

use super::values::micros;

/// Longer delays are cut to this many microseconds.
const DELAY_MAX: u32 = 60_000_000;
const MILLION: u32 = 1_000_000;

/// One part of a mixture. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
enum Component {
    Uniform { min: f64, max: f64 },
    Exponential { mean: f64 },
    Pareto { min: f64, shape: f64 },
}

pub(super) fn parse(text: &str) -> Result<Quantiles, String> {
    let mixture: Vec<(f64, Component)> = text.split('+').map(weighted).collect::<Result<_, _>>()?;
    let total: f64 = mixture.iter().map(|(share, _)| share).sum();
    if (total - 1.0).abs() > 1e-4 {
        return Err(format!("the shares add up to {:.2}%, not 100%", total * 100.0));
    }
    let quantile = |per_million: u32| {
        let is_below = |delay: u32| {
            let share: f64 = mixture.iter().map(|(share, it)| share * it.share_up_to(delay.into())).sum();
            share / total * f64::from(MILLION) <= f64::from(per_million)
        };
        let (mut low, mut high) = (0, DELAY_MAX);
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if is_below(middle) { (middle + 1, high) } else { (low, middle) };
        }
        (per_million, low)
    };
    // The steps shrink towards both ends. The tail matters for percentiles, and the head for the fastest of N replies.
    let step = |done: u32| (MILLION - done).min(done + 4_000).div_ceil(40);
    let steps = std::iter::successors(Some(0), |&done| Some(done + step(done)));
    Ok(Quantiles(steps.take_while(|&done| done < MILLION).map(quantile).collect()))
}

fn weighted(text: &str) -> Result<(f64, Component), String> {
    let text = text.trim();
    let invalid = || {
        format!(
            "'{text}' is not a delay; expected 2ms, uniform(1ms, 3ms), exp(2ms) or pareto(1ms, 1.5), each with a share such as 40% in a sum"
        )
    };
    let positive =
        |text: &str| text.trim().parse().ok().filter(|it: &f64| *it > 0.0 && it.is_finite()).ok_or_else(invalid);
    let time = |text: &str| micros(text.trim()).map(|micros| micros as f64);
    let (percent, rest) = text.split_once('%').unwrap_or(("100", text));
    let call = rest.strip_suffix(')').and_then(|call| call.split_once('('));
    let component = match call.map(|(name, arguments)| (name.trim(), arguments, arguments.split_once(','))) {
        None => time(rest).map(|time| Component::Uniform { min: time, max: time }).map_err(|_| invalid())?,
        Some(("uniform", _, Some((min, max)))) if time(min)? <= time(max)? => {
            Component::Uniform { min: time(min)?, max: time(max)? }
        }
        Some(("exp", mean, None)) if time(mean)? > 0.0 => Component::Exponential { mean: time(mean)? },
        Some(("pareto", _, Some((min, shape)))) if time(min)? > 0.0 => {
            Component::Pareto { min: time(min)?, shape: positive(shape)? }
        }
        Some(_) => return Err(invalid()),
    };
    Ok((positive(percent)? / 100.0, component))
}

impl Component {
    /// The cumulative distribution function.
    fn share_up_to(self, delay: f64) -> f64 {
        match self {
            Self::Uniform { max, .. } if delay >= max => 1.0,
            Self::Uniform { min, .. } | Self::Pareto { min, .. } if delay <= min => 0.0,
            Self::Uniform { min, max } => (delay - min) / (max - min),
            Self::Exponential { mean } => 1.0 - libm::exp(-delay / mean),
            Self::Pareto { min, shape } => 1.0 - libm::pow(min / delay, shape),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_within_one_percent_of_the_formulas() {
        for (text, per_million, expected) in [
            ("2ms", 0, 2_000),
            ("2ms", 999_999, 2_000),
            ("uniform(1ms, 3ms)", 250_000, 1_500),
            ("exp(10ms)", 500_000, 6_931),
            ("exp(10ms)", 999_000, 69_078),
            ("pareto(1ms, 2)", 990_000, 10_000),
            ("99% pareto(3ms, 3) + 1% exp(1s)", 5_000, 3_005),
            ("90% 1ms + 10% exp(100ms)", 950_000, 69_315),
        ] {
            let found = parse(text).unwrap().at(per_million);
            assert!(found.abs_diff(expected) <= expected / 100, "{text} at {per_million}: {found}");
        }
    }

    #[test]
    fn invalid_delays_are_refused() {
        for text in ["", "2", "exp(0ms)", "exp(1ms, 2)", "uniform(3ms, 1ms)", "pareto(1ms, nan)", "60% 1ms + 60% 2ms"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
