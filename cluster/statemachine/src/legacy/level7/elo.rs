//! The Elo figure in the verdicts of level 7, in integers.

/// A score of one, in the units of the table.
const ONE: i64 = 1_000_000;
const MILLI: i64 = 1_000;

/// Distance between two entries of [`EXPECTATION`], in Elo.
const STEP_ELO: i64 = 10;

/// Expected score of a player who is 0, 10, 20, ... 1600 Elo stronger, in millionths: 1 / (1 + 10^(-d/400)), rounded.
#[rustfmt::skip]
const EXPECTATION: [i64; 161] = [
    500_000, 514_387, 528_751, 543_066, 557_312, 571_463, 585_499, 599_397,
    613_137, 626_699, 640_065, 653_217, 666_139, 678_817, 691_236, 703_385,
    715_253, 726_830, 738_109, 749_083, 759_747, 770_097, 780_130, 789_844,
    799_240, 808_318, 817_079, 825_526, 833_662, 841_492, 849_020, 856_252,
    863_193, 869_850, 876_229, 882_338, 888_184, 893_775, 899_117, 904_220,
    909_091, 913_738, 918_168, 922_391, 926_412, 930_242, 933_886, 937_353,
    940_649, 943_782, 946_760, 949_588, 952_273, 954_822, 957_242, 959_537,
    961_713, 963_778, 965_734, 967_589, 969_347, 971_012, 972_589, 974_082,
    975_497, 976_836, 978_103, 979_303, 980_438, 981_512, 982_528, 983_489,
    984_398, 985_258, 986_071, 986_840, 987_567, 988_255, 988_904, 989_518,
    990_099, 990_648, 991_166, 991_656, 992_119, 992_557, 992_970, 993_361,
    993_730, 994_079, 994_408, 994_719, 995_013, 995_291, 995_553, 995_801,
    996_035, 996_256, 996_464, 996_662, 996_848, 997_024, 997_190, 997_346,
    997_494, 997_634, 997_766, 997_891, 998_009, 998_120, 998_225, 998_324,
    998_418, 998_506, 998_589, 998_668, 998_743, 998_813, 998_879, 998_942,
    999_001, 999_057, 999_110, 999_159, 999_206, 999_251, 999_293, 999_332,
    999_369, 999_405, 999_438, 999_469, 999_499, 999_527, 999_554, 999_578,
    999_602, 999_624, 999_645, 999_665, 999_684, 999_702, 999_718, 999_734,
    999_749, 999_763, 999_776, 999_789, 999_801, 999_812, 999_822, 999_832,
    999_842, 999_850, 999_859, 999_867, 999_874, 999_881, 999_888, 999_894,
    999_900,
];

/// Returns the difference in milli-Elo at which `score` (in millionths) is expected; at most 1600 Elo either way.
fn difference(score: i64) -> i64 {
    if score < ONE / 2 {
        return -difference(ONE - score);
    }
    let above = EXPECTATION.partition_point(|entry| *entry <= score);
    let Some(high) = EXPECTATION.get(above) else {
        return STEP_ELO * MILLI * (EXPECTATION.len() as i64 - 1);
    };
    let low = EXPECTATION[above - 1];
    STEP_ELO * MILLI * (above as i64 - 1) + STEP_ELO * MILLI * (score - low) / (high - low)
}

/// Estimates the rating difference in milli-Elo from a score. Half a game is added to each side, so that the result is
/// always finite.
fn milli_elo(wins: u64, losses: u64) -> i64 {
    let (wins, losses) = (2 * u128::from(wins) + 1, 2 * u128::from(losses) + 1);
    let score = wins * ONE.unsigned_abs() as u128 / (wins + losses);
    difference(i64::try_from(score).unwrap_or(ONE))
}

/// Formats [`milli_elo`] as whole Elo with a sign.
pub(super) fn signed_elo(wins: u64, losses: u64) -> String {
    let milli = milli_elo(wins, losses);
    let elo = (milli + MILLI / 2 * milli.signum()) / MILLI;
    format!("{elo:+}")
}
