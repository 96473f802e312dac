apply
says 'url: series' inside dashboards 'cat /provisioning/sources/default.yml'
applies scrape.yml series /scrape.yml series /data/block
