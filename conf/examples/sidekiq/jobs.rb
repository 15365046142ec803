# A sample application. To submit a job, set REDIS_URL and call `Run.perform_async("sleep 5")`.
require "sidekiq"

# Runs a shell command.
class Run
  include Sidekiq::Worker

  def perform(command)
    system("/bin/sh", "-c", command, exception: true)
  end
end
