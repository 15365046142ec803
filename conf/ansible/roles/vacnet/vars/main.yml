# Checks FILE as if it were conf.d/NAME already, with NAME FILE as the next words; all others are links.
vacnet_check: >-
  sh -ec 'draft=$(mktemp -d); trap "rm -rf $draft" EXIT; cp -as /etc/vacnet/. $draft;
  cp --remove-destination "$1" "$draft/conf.d/$0"; vacnet config check --config $draft'
