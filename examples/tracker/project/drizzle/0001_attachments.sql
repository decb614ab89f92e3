CREATE TABLE `attachments` (
	`id` text PRIMARY KEY NOT NULL,
	`item_id` integer NOT NULL,
	`name` text NOT NULL,
	`bytes` integer NOT NULL,
	FOREIGN KEY (`item_id`) REFERENCES `items`(`id`) ON UPDATE no action ON DELETE no action
);
--> statement-breakpoint
CREATE INDEX `attachments_by_item` ON `attachments` (`item_id`);