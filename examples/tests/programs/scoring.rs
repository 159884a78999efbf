//! Tests that every payment is decided, even if the scoring service fails or the payment is late.
use millstream::prelude::*;
use millstream_examples::decisions::scoring::{Scorer, ScoringService};
use millstream_examples::decisions::{self, DECISIONS, Decision, PAYMENTS};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

type TestResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

fn decide(topology: &Topology, times_ms: &[i64]) -> TestResult<Vec<(String, Decision)>> {
    let driver = TopologyTestDriver::new(topology)?;
    for (id, at_ms) in (0..).zip(times_ms) {
        let payment = crate::decisions::payment(id, "phone");
        tokio::task::block_in_place(|| driver.pipe_at(PAYMENTS, "card".to_owned(), payment, *at_ms))?;
    }
    let decisions = driver.read(DECISIONS)?;
    assert_eq!(decisions.len(), times_ms.len());
    Ok(decisions)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_decides_like_the_rules_in_process() -> TestResult {
    let service = ScoringService::start().await?;
    let over_http = decide(&decisions::topology_with(Scorer::at(service.address()))?, &[1; 8])?;
    assert_eq!(over_http, decide(&decisions::topology()?, &[1; 8])?);
    // There are 8 payments. If the calls had failed, the retries would have made 24 requests.
    assert!((8..16).contains(&service.requests()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_valid_response_is_used_and_a_bad_one_falls_back_to_the_built_in_rules() -> TestResult {
    let decision = r#"{"verdict":"decline","score":999,"reasons":[],"card":"card","device":"phone"}"#;
    for (status, body, score) in [(200, decision, 999), (503, decision, 30), (200, "not JSON", 30)] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let topology = decisions::topology_with(Scorer::at(listener.local_addr()?))?;
        let response = format!(
            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                socket.read_u8().await?;
                socket.write_all(response.as_bytes()).await?;
                socket.read_to_end(&mut Vec::new()).await?;
            }
            std::io::Result::Ok(())
        });
        assert_eq!(decide(&topology, &[1])?[0].1.score, score, "{status} {body}");
    }
    Ok(())
}

#[test]
fn a_payment_older_than_the_grace_period_or_the_ttl_is_decided() -> TestResult {
    decide(&decisions::topology()?, &[200, 190, 0].map(|day| day * 86_400_000))?;
    Ok(())
}
