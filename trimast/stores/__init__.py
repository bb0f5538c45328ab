"""Result stores: directories and buckets to which agents upload the results of jobs."""
