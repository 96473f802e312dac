//! Tests image name parsing. Nothing here sends a request.

use jaco_types::RegistryCredential;

use super::mock::DIGEST;
use crate::Repository;

#[test]
fn name_is_normalized_and_matches_the_registry_of_its_credentials() {
    for (image, full) in [
        ("nginx", "docker.io/library/nginx"),
        ("team/app:1.0", "docker.io/team/app"),
        ("docker.io/nginx", "docker.io/library/nginx"),
        ("index.docker.io/nginx", "docker.io/library/nginx"),
        ("localhost:5000", "docker.io/library/localhost"),
        ("localhost/app", "localhost/app"),
        ("Host/app", "Host/app"),
        ("r.example:5000/a/b__c/d--e.f:_V-1", "r.example:5000/a/b__c/d--e.f"),
        ("[::1]/app", "[::1]/app"),
        ("[::1]:5000/app", "[::1]:5000/app"),
    ] {
        let repository = Repository::of(image).unwrap();
        assert_eq!(repository.to_string(), full);
        assert_eq!(RegistryCredential::registry_of(image), Some(repository.registry().to_lowercase()));
        assert_eq!(Repository::of(full).as_ref(), Some(&repository));
        assert_eq!(Repository::of(&format!("{image}@{DIGEST}")), Some(repository));
    }
}

#[test]
fn an_invalid_name_or_an_id_has_no_repository() {
    let (long_name, long_tag) = (format!("r.example/{}", "a".repeat(246)), format!("a:{}", "1".repeat(129)));
    let paths =
        ["", "App", "a b", "a/", "/a", "a//b", "a___b", "a-", "é", "r.example/../a", "r.example/a?b", &long_name];
    let hosts = ["../a", "-r.example/a", "r.example:0/a", "r.example:65536/a", "u:p@r.example/a", "[x]:1/a"];
    let references = ["a:", "a:-1", "a@sha256:00", &long_tag, DIGEST, &DIGEST["sha256:".len()..]];
    for image in paths.into_iter().chain(hosts).chain(references) {
        assert_eq!(Repository::of(image), None, "{image}");
    }
}

#[test]
fn docker_hub_has_its_api_on_another_host() {
    let url = Repository::of("nginx").unwrap().url("https", "manifests/1").unwrap();
    assert_eq!(url.as_str(), "https://registry-1.docker.io/v2/library/nginx/manifests/1");
}
