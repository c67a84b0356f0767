module logd.ci/s3load

go 1.27.0
