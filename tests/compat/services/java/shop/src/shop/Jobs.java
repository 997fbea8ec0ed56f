package shop;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.ScheduledFuture;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.scheduling.config.ScheduledTaskHolder;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Runs the manual's scheduled jobs on request, so that no test waits for their hour. */
@RestController
@Profile("jobs")
@EnableScheduling
class Jobs {
    private final ScheduledTaskHolder schedule;

    Jobs(ScheduledTaskHolder schedule) {
        this.schedule = schedule;
    }

    /** Skips each job's run at the start, which could overlap a test. */
    @Bean
    static ThreadPoolTaskScheduler taskScheduler() {
        return new ThreadPoolTaskScheduler() {
            @Override
            public ScheduledFuture<?> scheduleWithFixedDelay(Runnable job, Instant start, Duration delay) {
                return super.scheduleWithFixedDelay(job, start.plus(delay), delay);
            }
        };
    }

    @GetMapping("/admin/jobs")
    void runAll() {
        schedule.getScheduledTasks().forEach(job -> job.getTask().getRunnable().run());
    }
}
