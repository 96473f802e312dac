//! Recognizes a database by its image or by its data directory. Does no I/O.

use std::path::Path;

use jaco_types::repository_and_tag;

/// The last repository path component of images that store a database in their volume.
const DATABASE_IMAGES: &str = "cassandra clickhouse clickhouse-server cockroach couchdb elasticsearch etcd influxdb keydb mariadb \
    meilisearch minio mongo mongodb mysql neo4j opensearch percona percona-server pgvector postgis postgres postgresql qdrant \
    rabbitmq redis timescaledb valkey";
/// A volume mounted at or below one of these paths contains a database, regardless of the image name.
const DATABASE_DIRECTORIES: &str = "/bitnami/mariadb /bitnami/mongodb /bitnami/mysql /bitnami/postgresql /bitnami/redis /data/db \
    /usr/share/elasticsearch/data /usr/share/opensearch/data /var/lib/cassandra /var/lib/clickhouse /var/lib/influxdb2 \
    /var/lib/mysql /var/lib/postgresql /var/lib/rabbitmq /var/lib/redis /var/opt/mssql";

/// Returns the last component of an image's repository path.
pub(crate) fn image_name(image: &str) -> &str {
    let (repository, _) = repository_and_tag(image.split('@').next().unwrap_or(image));
    repository.rsplit('/').next().unwrap_or(repository)
}

pub(crate) fn is_database_image(image: &str) -> bool {
    DATABASE_IMAGES.split_whitespace().any(|known| known == image_name(image))
}

pub(crate) fn is_database_directory(path: &str) -> bool {
    DATABASE_DIRECTORIES.split_whitespace().any(|known| Path::new(path).starts_with(known))
}
