url: series
