//! Generates synthetic payments. Fraud comes from terminals that are compromised for two weeks, and from stolen cards.
use millstream_files::Timestamp;

use crate::{Chargeback, Payment};

const DAY_MS: i64 = 86_400_000;

/// Returns the payments and chargebacks of the 60 days before `end_ms`, each in time order.
pub fn generate(count: i64, end_ms: i64) -> (Vec<Payment>, Vec<Chargeback>) {
    let mut state = 1_u64;
    let mut below = |n: i64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as i64 % n
    };
    let (mut payments, mut chargebacks) = (Vec::new(), Vec::new());
    for id in 0..count {
        let age = 60 * DAY_MS * (count - id) / count;
        let (at, card, terminal) = (Timestamp(end_ms - age), below(count / 100 + 1), below(count / 200 + 1));
        let is_stolen = below(100) == 0;
        let amount = ((10 + card % 50) * (50 + below(100)) * if is_stolen { 5 } else { 1 }) as f64 / 100.0;
        payments.push(Payment {
            id,
            at,
            card,
            terminal,
            amount,
        });
        let is_compromised = (terminal + age / (14 * DAY_MS)) % 40 == 0;
        let known_at = Timestamp(at.0 + DAY_MS + 1_000 * below(3 * 86_400));
        if (is_stolen || is_compromised) && known_at.0 < end_ms {
            chargebacks.push(Chargeback {
                payment: id,
                terminal,
                known_at,
            });
        }
    }
    chargebacks.sort_by_key(|chargeback| chargeback.known_at);
    (payments, chargebacks)
}
