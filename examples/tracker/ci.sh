#!/bin/sh
# Tests the application, deploys it to staging, checks it there, and deploys the same bytes to production.
# It needs SHARDLOOM_SERVER and SHARDLOOM_ADMIN_TOKEN, and the packages of `npm run setup`.
set -eu
cd "$(dirname "$0")"

npm test
shardloom deploy . --env staging
npm run check -- "${STAGING_URL:-https://staging.tracker.example.com}"
if shardloom workloads tracker-project >/dev/null 2>&1; then
    # Tries the new migrations on production's data, and changes nothing.
    shardloom migrate tracker-project . --dry-run
fi
shardloom deploy . --no-build
shardloom releases tracker
