module logd.ci/s3load

go 1.26.0
