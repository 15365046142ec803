# ssh finds its settings, its key and the server's key only through the user database.
mkdir ~/.ssh
install -m 600 "$SITE/key" ~/.ssh/id_ed25519
echo "[127.0.0.1]:$PORT $(cat "$SITE/key.pub")" >~/.ssh/known_hosts
printf 'Host forge\nHostName 127.0.0.1\nPort %s\nUser root\n' "$PORT" >~/.ssh/config
git clone --quiet "forge:$SITE/app.git"
cd app
git commit --quiet --allow-empty --message "from a machine" # the author is made from the names of user and host
git push --quiet origin HEAD:main
