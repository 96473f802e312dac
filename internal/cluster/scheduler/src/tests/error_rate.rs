//! Tests how a rollout reacts to an increase in a route's error rate.

use super::*;
use crate::{ResponseStats, RouteResponseStats, Usage, record_error_rate_increases};

/// Returns a cluster in which every replica of revision 2 has passed health verification. The route forwards to an
/// unchanged proxy.
fn rolled_out(max_5xx_permille: Option<u32>) -> World {
    let world = World::current(&["a"]);
    for image in ["web:1", "web:2"] {
        let mut shop = spec("shop", [("web", with_image(service(2), image)), ("proxy", service(1))]);
        shop.routes.push(RouteSpec {
            domain: Domain::new("shop.test").unwrap(),
            path: String::new(),
            service: service_name("proxy"),
            port: 80,
            tls: RouteTls::Off,
            strip_path: false,
            options: RouteOptions { max_5xx_permille, ..RouteOptions::default() },
        });
        world.apply(shop);
        world.settle();
    }
    world
}

/// Reports the error counts per 1,000 responses before and since the change. Returns the number of writes.
fn report(world: &World, before: u64, since: u64) -> usize {
    let [before, since] = [before, since].map(|errors| ResponseStats { total: 1000, errors });
    let usage = Usage {
        responses: [("shop.test".to_owned(), RouteResponseStats { before, since })].into(),
        ..Usage::default()
    };
    let written =
        record_error_rate_increases(&world.view(), TERM, &usage).into_iter().map(|write| world.commit(write).unwrap());
    let count = written.count();
    world.plan_all();
    count
}

fn rollout(world: &World) -> Rollout {
    world.view().get::<Rollout>("shop/web").unwrap().clone()
}

#[test]
fn an_increase_is_recorded_once_even_after_the_rollout_and_aborts_nothing() {
    let world = rolled_out(None);
    assert_eq!([(0, 4), (30, 50), (600, 650)].map(|(before, since)| report(&world, before, since)), [0; 3]);
    assert_eq!([(2, 40), (2, 45), (2, 905)].map(|(before, since)| report(&world, before, since)), [1, 0, 1]);
    let message = rollout(&world).more_errors.unwrap().to_string();
    assert_eq!(message, "the 5xx error rate of shop.test rose from 0.2 % to 90.5 %");
    assert_eq!((rollout(&world).state, world.audited("rollout_more_errors").len()), (RolloutState::Completed, 1));
}

#[test]
fn with_max_5xx_the_rollout_stays_open_and_an_increase_above_it_aborts() {
    let world = rolled_out(Some(50));
    report(&world, 0, 50);
    world.wait(9);
    assert_eq!(rollout(&world).state, RolloutState::InProgress);
    assert_eq!(rollout(&world).reason, "it watches the answers of the routes", "the next leader reads this text");
    assert_eq!(rollout(&world).display_reason(), "monitoring the error rates of the routes");
    world.wait(1);
    assert_eq!(rollout(&world).state, RolloutState::Completed);

    let world = rolled_out(Some(50));
    report(&world, 0, 50);
    report(&world, 0, 51);
    let deployment = world.deployment("shop");
    assert_eq!(deployment.active_revision, 1);
    assert!(deployment.outcomes.last_abort.unwrap().reason.ends_with("to 5.1 %, which exceeds its `max_5xx`"));
    assert_eq!(report(&world, 59, 1000), 0, "a rollback is not monitored");
}
