apply
says 'url: series' inside dashboards 'cat /provisioning/sources/default.yml'
five_applies scrape.yml series /scrape.yml series /data/block
