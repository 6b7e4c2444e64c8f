//! A GitHub that is down, slow, rate-limited or sends garbage fails that login, and nothing else.

use super::{
    ACME, Fixture, TOKEN, assert_error,
    mock::{Fault, GitHub, User},
    octocat, renew, start_github,
};
use conclave_testkit::{TIMEOUT, eventually, requests::metrics};
use futures::future::join_all;
use serde_json::json;

#[tokio::test]
async fn a_failed_login_names_its_cause() {
    let fixture = Fixture::start(1).await;
    let (github, other_host) = (&fixture.github, GitHub::start());
    let (_, client) = fixture.session(TOKEN).await;
    let requests_before = github.requests().len();
    for (token, words) in [
        ("", "missing token"),
        ("a\r\nb: c", "ASCII"),
        (&"a".repeat(1_025), "up to 1024"),
    ] {
        assert_error(fixture.log_in(token).await, 400, words);
    }
    assert_eq!(github.requests().len(), requests_before);
    assert_error(fixture.log_in("unknown").await, 400, "GitHub rejected the token");
    github.set_user(
        "narrow",
        User {
            has_org_scope: false,
            ..octocat(&[])
        },
    );
    assert_error(fixture.log_in("narrow").await, 400, "read:org");
    // The limit is reached between the organizations and the teams, which must not look like a user without teams.
    github.set_user(
        "busy",
        User {
            requests_left: 2,
            ..octocat(&["Platform"])
        },
    );
    assert_error(
        fixture.log_in("busy").await,
        424,
        "rate limit is exceeded; retry after 20",
    );
    let teams = (0..2_001).map(|number| (7, format!("t{number}"))).collect();
    github.set_user(
        "many",
        User {
            teams,
            ..octocat(&[])
        },
    );
    assert_error(fixture.log_in("many").await, 424, "more than 2000 teams");

    for (fault, words) in [
        (Fault::SecondaryRateLimit, "retry in 60 seconds"),
        (Fault::Html(502), "it returned 502"),
        (Fault::Html(403), "it returned 403"),
        (Fault::Html(404), "check base_url"),
        (Fault::Html(200), "not the expected JSON"),
        (
            Fault::Redirect(format!("{}user", other_host.base_url())),
            "not followed",
        ),
        (
            Fault::NextPage(format!("{}user/orgs?page=2", other_host.base_url())),
            "does not link to the next page",
        ),
    ] {
        github.set_fault(Some(fault));
        assert_error(fixture.log_in(TOKEN).await, 424, words);
        assert_error(renew(&client).await, 424, words);
    }
    assert_eq!(other_host.requests(), Vec::<String>::new());
    // Hidden teams must not look like a user without teams, but those of another organization do not matter.
    for (fault, words) in [
        (Fault::SsoHidesTeams(ACME), "Configure SSO"),
        (Fault::TeamsNotFound, "read:org"),
    ] {
        github.set_fault(Some(fault));
        assert_error(fixture.log_in(TOKEN).await, 400, words);
        assert_error(renew(&client).await, 400, words);
    }
    github.set_fault(Some(Fault::SsoHidesTeams(ACME * 10)));
    fixture.log_in(TOKEN).await.expect(200);
    github.set_fault(None);
    renew(&client).await.expect(200);
    let metrics = metrics(&fixture.cluster, 0).await;
    assert!(
        metrics.contains("conclave_github_requests_total{outcome=\"rate_limited\"} 3\n"),
        "{metrics}"
    );

    drop(fixture.github);
    assert_error(renew(&client).await, 424, "the request to GitHub failed");
    client.get("auth/token/lookup-self").await.expect(200);
}

#[tokio::test]
#[ignore = "it waits for a timeout of ten seconds: make references"]
async fn a_github_that_hangs_holds_up_only_its_own_logins() {
    let fixture = Fixture::start(1).await;
    let other_github = start_github();
    fixture.write("sys/auth/other", json!({"type": "github"})).await;
    let config = json!({"organization": "acme", "base_url": other_github.base_url()});
    fixture.write("auth/other/config", config).await;
    let requests_before = fixture.github.requests().len();
    let waiting_calls = || fixture.github.requests().len() - requests_before;
    fixture.github.set_fault(Some(Fault::Hang));
    let other_login = async {
        eventually("16 calls wait", TIMEOUT, async || {
            (waiting_calls() >= 16)
                .then_some(())
                .ok_or_else(|| waiting_calls().to_string())
        })
        .await;
        fixture.log_in_at("auth/other", TOKEN).await.expect(200);
    };
    let (responses, ()) = tokio::join!(join_all((0..20).map(|_| fixture.log_in(TOKEN))), other_login);
    let texts: Vec<String> = responses
        .into_iter()
        .map(|response| response.expect(424).text())
        .collect();
    let count = |words: &str| texts.iter().filter(|text| text.contains(words)).count();
    assert_eq!(
        (
            waiting_calls(),
            count("did not respond in time"),
            count("too many calls")
        ),
        (16, 16, 4)
    );
}
