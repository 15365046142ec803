# An application to try the example with: `Run.perform_async("sleep 5")`, with REDIS_URL set.
require "sidekiq"

# Runs a line of shell.
class Run
  include Sidekiq::Worker

  def perform(command)
    system("/bin/sh", "-c", command, exception: true)
  end
end
