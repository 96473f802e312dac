deployment: development
seeds: {.: merge}
